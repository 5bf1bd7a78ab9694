"""A cluster that replaces another, or repeats its fencing tokens."""

import copy
import dataclasses
import pickle

import pytest
from fake import problem, script

import holdfast

WRITTEN = 201, b"", {"ETag": '"7"'}
SUCCESSOR = 201, b"", {"ETag": '"7"', "Cluster-Id": "new", "Cluster-Replaces": "fake"}
# Its pause outlasts the call.
REFUSAL = problem(503, "no-leader", retryable=True, cause="cluster-replaced", retry_after_ms=60_000)


@pytest.mark.parametrize(
    ("response", "applied"),
    [(REFUSAL, "no"), (problem(503, "no-leader", retryable=True), "unknown"), (WRITTEN, "unknown")],
)
def test_only_a_refusal_of_a_replaced_cluster_shows_that_a_write_was_not_applied(fake, connect, response, applied):
    client = connect(fake(script(SUCCESSOR, response, REFUSAL)).url)
    client.put("k", "v")
    with pytest.raises(holdfast.HoldfastError) as caught:
        client.put("k", "v")
    assert caught.value.applied == applied


def test_the_error_names_the_replaced_cluster(fake, connect, clock):
    respond = script(SUCCESSOR, WRITTEN)

    def late(request):
        clock.skipped = 30 if len(server.requests) > 3 else 0
        return respond(request)

    server = fake(late)
    client = connect(server.url)
    client.put("k", "v")
    with pytest.raises(holdfast.UnreachableError, match="cluster fake, which has been replaced"):
        client.get("k")


def test_a_guard_keeps_its_cluster_and_equals_one_that_is_built_by_hand(client, fake, connect):
    with client.lock("succession") as lock:
        guard = lock.guard
    by_hand = holdfast.Guard("succession", guard.token)
    for form in (lambda it: it, hash, repr, dataclasses.asdict):
        assert form(guard) == form(by_hand)

    server = fake(script(WRITTEN))
    other = connect(server.url)
    for each in (guard, copy.copy(guard), pickle.loads(pickle.dumps(guard)), by_hand):
        other.put("k", "v", guard=each)
    named = [request.headers["Guard-Cluster"] for request in server.requests]
    assert named[0] not in (None, "fake")
    assert named == [named[0]] * 3 + [None]
