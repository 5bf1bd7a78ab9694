"""Which failures are retried, and what a failed call reports."""

import socket
from urllib.parse import unquote

import pytest
from fake import DROP, FREEZE, problem, script

import holdfast

WRITTEN = 201, b"", {"ETag": 'W/"7"'}
NO_LEADER = problem(503, "no-leader", retryable=True)
LONG_OUTAGE = problem(503, "no-leader", retryable=True, retry_after_ms=60_000)


@pytest.mark.parametrize(
    "failure",
    [
        DROP,
        NO_LEADER,
        (502, b"<html>"),
        problem(504, "outcome-unknown", "unknown", replayable=True),
        problem(429, "overloaded", retryable=True, retry_after_ms=1),
        problem(409, "idempotency-in-flight", retryable=True),
        problem(500, "new-code", retryable=True),
    ],
)
def test_a_write_is_retried_with_the_same_key(fake, connect, failure):
    server = fake(script(failure, WRITTEN))
    client = connect(server.url)
    assert client.put("k", "v") == client.put("k", "v") == 7
    first, retry, second = (request.headers["Idempotency-Key"] for request in server.requests)
    assert first == retry != second


@pytest.mark.parametrize(
    ("responses", "kind", "applied"),
    [
        ([problem(429, "overloaded")], holdfast.ProblemError, "no"),
        ([problem(507, "disk-reserve", retryable=True)], holdfast.ProblemError, "no"),
        ([problem(418, "new-code")], holdfast.ProblemError, "no"),
        ([problem(504, "outcome-unknown", "unknown", replayable=False)], holdfast.OutcomeUnknownError, "unknown"),
        ([problem(400, "new-code", "partly")], holdfast.OutcomeUnknownError, "unknown"),
        ([DROP, problem(412, "revision-mismatch")], holdfast.RevisionMismatchError, "no"),
        ([DROP, problem(401, "unauthenticated")], holdfast.ProblemError, "unknown"),
        ([DROP, NO_LEADER, problem(507, "disk-reserve")], holdfast.ProblemError, "unknown"),
        ([(404, b"not here")], holdfast.ProtocolError, "unknown"),
        ([(307, b"", {"Location": "/elsewhere"})], holdfast.ProtocolError, "unknown"),
        ([(200, b"")], holdfast.ProtocolError, "yes"),
    ],
)
def test_a_final_failure_reports_whether_the_write_was_applied(fake, connect, responses, kind, applied):
    server = fake(script(*responses))
    with pytest.raises(kind) as caught:
        connect(server.url).put("k", "v")
    assert (caught.value.applied, len(server.requests)) == (applied, len(responses))


@pytest.mark.parametrize(
    ("responses", "kind"),
    [
        ([LONG_OUTAGE], holdfast.ProblemError),
        ([DROP, LONG_OUTAGE], holdfast.OutcomeUnknownError),
        ([FREEZE], holdfast.OutcomeUnknownError),
    ],
)
def test_at_the_deadline_one_lost_response_leaves_the_outcome_unknown(fake, connect, clock, responses, kind):
    respond = script(*responses)

    def late(request):
        response = respond(request)
        clock.skipped = 30 if response is FREEZE else 0
        return response

    with pytest.raises(kind):
        connect(fake(late).url).put("k", "v")


def test_the_header_retry_after_sets_the_pause(fake, connect):
    server = fake(script((*NO_LEADER, {"Retry-After": "3600"})))
    with pytest.raises(holdfast.ProblemError, match="no-leader"):
        connect(server.url).put("k", "v")
    assert len(server.requests) == 3


def test_a_call_fails_over_and_the_next_one_starts_at_the_good_endpoint(fake, connect):
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        leaderless, good = fake(script(NO_LEADER)), fake(script(WRITTEN))
        client = connect([f"127.0.0.1:{refusing.getsockname()[1]}", leaderless.url, good.url])
        assert client.put("k", "v") == client.put("k", "v") == 7
    assert (len(leaderless.requests), len(good.requests)) == (1, 2)


def test_an_address_from_a_response_is_never_used(fake, connect):
    headers = {"ETag": '"7"', "Cluster-Id": "c", "Served-By": "1"}
    leader = fake(script((200, b"", headers)))
    endpoint = fake(script((200, b"", headers | {"Leader-Address": leader.url.removeprefix("http://")})))
    client = connect(endpoint.url)
    for _ in range(120):
        client.put("k", "v")
    assert not leader.requests
    assert not any("Prefer" in request.headers for request in endpoint.requests)


@pytest.mark.parametrize("name", ["/a/../b", "s3://x/", "./a", "a/..", "//", "https://h/?q=%2F#; x"])
def test_a_lock_name_is_sent_unchanged(fake, connect, name):
    server = fake(script((201, {"state": "held", "fencing_token": 7, "session": "s"}), WRITTEN))
    client = connect(server.url)
    with client.lock(name) as lock:
        client.put("k", "v", guard=lock.guard)
    claim, write, release = server.requests
    assert unquote(claim.path.split("/")[5]) == name
    assert claim.path == claim.headers["Holdfast-Path"] == release.path
    assert unquote(write.headers["Holdfast-Guard"].split(";")[0]) == f"lock={name}"


def test_names_are_escaped_below_the_path_of_the_endpoint(fake, connect):
    server = fake(script((200, {"leader": None, "future": 1})))
    assert connect(f"{server.url}/proxy/", namespace="n s").leader("a/b?c#%") is None
    expected = "/v1/namespaces/n%20s/elections/a%2Fb%3Fc%23%25"
    assert (server.requests[0].path, server.requests[0].headers["Holdfast-Path"]) == (f"/proxy{expected}", expected)


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.get("a/../b"),
        lambda client: client.get("a//b"),
        lambda client: client.get("\ud800"),
        lambda client: client.get("k" * 100_000),
        lambda client: client.delete(""),
        lambda client: client.put("k", 5),
        lambda client: client.put("k", "v", guard=holdfast.Guard("a\r\nb", 1)),
        lambda client: client.put("k", "v", idempotency_key=""),
        lambda client: client.txn(success=[holdfast.Put("k", "\ud800")]),
        lambda client: client.lock(".."),
        lambda client: client.lock("a", wait=-1),
        lambda client: client.lock("a", ttl=float("nan")),
        lambda client: client.lock_set("ab"),
        lambda client: client.watch(after="17"),
    ],
)
def test_an_invalid_request_is_not_sent(fake, connect, call):
    server = fake(script(WRITTEN))
    with pytest.raises(holdfast.InvalidRequestError):
        call(connect(server.url))
    assert not server.requests
