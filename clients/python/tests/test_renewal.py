"""The renewal of many sessions."""

import json
import threading

import pytest
from fake import DROP, FREEZE, problem
from nodes import TIMEOUT, eventually

SHARED = "/v1/keepalives"
NO_ROUTE = problem(404, "route-not-found")
RENEWED = 200, {"ttl_ms": 1}


def healthy(request):
    if request.path == SHARED:
        return 200, {"renewed": dict.fromkeys(json.loads(request.body)["sessions"], RENEWED[1])}
    return {"PUT": (201, request.body), "POST": RENEWED, "DELETE": (204, b"")}[request.method]


def keepalives(server):
    return [request.path for request in server.requests if request.method == "POST"]


def own(session):
    return f"/v1/sessions/{session.id}/keepalive"


def test_only_a_session_that_the_response_omits_gets_its_own_keepalive(forward, fake, connect, clock):
    proxy = fake(forward)
    client = connect(proxy.url)
    with client.session(3600) as small, client.session(3600) as large:
        locks = [client.lock(f"large/{n}", session=large).acquire() for n in range(17)]
        for turn in (1, 2):
            clock.skipped = turn * 1100
            eventually(lambda: min(it.remaining for it in [small, *locks]) > 3500)
        assert keepalives(proxy) == [SHARED, own(large)] * 2


@pytest.mark.parametrize(("fault", "count"), [(FREEZE, 260), (DROP, 3), (problem(401, "unauthenticated"), 3)])
def test_the_shared_keepalive_moves_to_another_endpoint(fake, connect, clock, fault, count):
    bad = fake(lambda request: fault if request.method == "POST" else healthy(request))
    good = fake(healthy)
    client = connect([bad.url, good.url], attempt_timeout=1)
    sessions = [client.session(3000 + n).acquire() for n in range(count)]
    clock.skipped = 1300
    eventually(lambda: all(it.remaining > 2500 for it in sessions))
    assert set(keepalives(bad) + keepalives(good)) == {SHARED}
    assert len(keepalives(bad)) <= 2


def test_silence_does_not_multiply_requests(fake, connect, clock):
    server = fake(lambda request: FREEZE if request.method == "POST" else healthy(request))
    client = connect(server.url)
    sessions = [client.session(10).acquire() for _ in range(20)]
    clock.skipped = 4
    eventually(lambda: len(keepalives(server)) >= 3)
    clock.skipped = 10
    assert all(it.lost.wait(TIMEOUT) for it in sessions)
    assert set(keepalives(server)) == {SHARED}


@pytest.mark.parametrize("rejection", [NO_ROUTE, (404, b"<html>"), problem(429, "overloaded", retryable=True)])
def test_single_keepalives_are_limited_and_the_most_urgent_go_first(fake, connect, clock, rejection):
    responses = threading.Semaphore(0)

    def respond(request):
        if request.path == SHARED:
            return rejection
        if request.method == "POST":
            responses.acquire(timeout=TIMEOUT)
        return healthy(request)

    server = fake(respond)
    client = connect(server.url, attempt_timeout=600)
    sessions = [client.session(3600 - 30 * n).acquire() for n in range(20)]
    clock.skipped = 1300
    eventually(lambda: len(keepalives(server)) >= 9)
    first = set(keepalives(server))
    responses.release(19)
    # The one that still has no response holds up no other.
    eventually(lambda: sum(it.remaining > 2900 for it in sessions) == 19)
    responses.release()
    assert first == {SHARED, *map(own, sessions[-8:])}
