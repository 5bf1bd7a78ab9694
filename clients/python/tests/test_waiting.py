"""Only a grant, the limit, a cancellation or a rejection ends a wait."""

import asyncio
import json
import threading

import pytest
from fake import DROP, FREEZE, foreign, problem, script
from nodes import TIMEOUT, eventually
from test_lease import Granting, listing
from test_locks import force_release, view

import holdfast
from holdfast import _claim

QUEUED = 202, {"state": "queued", "session": "s"}
TIMED_OUT = problem(408, "wait-timeout")


def puts(server):
    return [json.loads(request.body) for request in server.requests if request.method == "PUT"]


@pytest.mark.parametrize(("ttl", "longest"), [(60, 5000), (6, 2000)])
def test_a_wait_consists_of_short_calls_and_the_last_ends_the_claim(fake, connect, clock, ttl, longest):
    def respond(request):
        if request.method == "DELETE":
            return 204, b""
        body = json.loads(request.body)
        clock.skipped += body["wait_ms"] / 1000
        return QUEUED if body["keep_waiting"] else TIMED_OUT

    server = fake(respond)
    with pytest.raises(holdfast.WaitTimeoutError):
        connect(server.url).lock("a", ttl=ttl, wait=60).acquire()
    assert longest / 2 < max(body["wait_ms"] for body in puts(server)) <= longest
    assert not puts(server)[-1]["keep_waiting"]
    assert {request.method for request in server.requests} == {"PUT", "DELETE"}
    assert len({request.path for request in server.requests}) == 1


@pytest.mark.parametrize(
    "fault",
    [DROP, foreign(404), problem(503, "no-leader", retryable=True), problem(429, "overloaded", retryable=True)],
)
@pytest.mark.parametrize("is_set", [False, True])
def test_a_wait_keeps_its_claim_through_an_outage(
    client, http, fake, forward, connect, threads, clock, caplog, monkeypatch, name, fault, is_set
):
    monkeypatch.setattr(_claim, "_WAIT_MAX", 0.05)
    is_down = threading.Event()
    proxy = fake(lambda request: fault if is_down.is_set() else forward(request))
    waiter = connect(proxy.url, deadline=0.1)
    lock = waiter.lock_set([name], ttl=60) if is_set else waiter.lock(name, ttl=60)
    holder = client.lock(name, ttl=600).acquire()
    waiting = threads.submit(lock.acquire)
    (queued,) = eventually(lambda: view(http, name)["queue"])
    is_down.set()
    eventually(lambda: "outage" in caplog.text)
    clock.skipped = 61  # Any local lease of the waiter ends.
    count = len(proxy.requests)
    eventually(lambda: len(proxy.requests) > count + 6)
    holder.release()
    is_down.clear()
    assert waiting.result(TIMEOUT).held
    assert lock.claim_id == queued["claim"]


def test_an_outage_is_logged_once_and_is_the_error_at_the_limit(fake, connect, clock, caplog):
    def respond(_):
        clock.skipped += 10
        return problem(503, "no-leader", retryable=True)

    with pytest.raises(holdfast.HoldfastError, match="no-leader"):
        connect(fake(respond).url).lock("a", wait=200).acquire()
    assert clock.skipped > 150
    assert caplog.text.count("outage") == 1


@pytest.mark.parametrize("kind", ["lock", "set", "in session"])
@pytest.mark.parametrize("when", ["queued", "granted"])
def test_a_claim_that_ends_unseen_is_queued_again(client, http, fake, forward, connect, threads, name, kind, when):
    def respond(request):
        response = forward(request)
        if when == "granted" and b'"held"' in response[1] and not revoked:
            revoked.append(view(http, name)["holders"][0]["claim"])
            force_release(http, name, view(http, name)["holders"][0]["fencing_token"])
            return DROP
        return response

    revoked = []
    waiter = connect(fake(respond).url)
    options = {"session": waiter.session().acquire()} if kind == "in session" else {}
    lock = waiter.lock_set([name]) if kind == "set" else waiter.lock(name, **options)
    with client.lock(name):
        waiting = threads.submit(lock.acquire)
        (first,) = eventually(lambda: view(http, name)["queue"])
        if when == "queued":
            claim = f"/namespaces/default/locks/{name}/claims/{first['claim']}"
            http.delete(claim if kind == "in session" else f"/sessions/{first['session']}").raise_for_status()
    assert waiting.result(TIMEOUT).held
    assert [holder["claim"] for holder in view(http, name)["holders"]] == [lock.claim_id] != [first["claim"]]


def test_a_grant_that_a_keepalive_does_not_list_is_asked_for_again(fake, connect):
    listed = iter([False, True])
    server = fake(Granting(lambda entry: listing(entry) if next(listed, True) else listing(), status=200))
    assert connect(server.url).lock("a").acquire().held
    assert len(puts(server)) >= 2


def test_the_end_of_the_programs_session_ends_the_wait(client, http, threads, name):
    session = client.session().acquire()
    with client.lock(name):
        waiting = threads.submit(client.lock(name, session=session).acquire)
        eventually(lambda: view(http, name)["queue"])
        http.delete(f"/sessions/{session.id}").raise_for_status()
        assert isinstance(waiting.exception(TIMEOUT), holdfast.HoldfastError)


def test_a_rejection_ends_the_wait(fake, connect):
    with pytest.raises(holdfast.ProblemError, match="forbidden"):
        connect(fake(script(QUEUED, problem(403, "forbidden"), (204, b""))).url).lock("a").acquire()


def test_an_overdue_wait_is_hedged_at_the_next_endpoint(fake, node, connect, name):
    frozen = fake(script(FREEZE))
    assert connect([frozen.url, node], attempt_timeout=600).lock(name, wait=0.1).acquire().held


def test_many_waits_are_all_queued_and_only_the_foremost_keep_a_request(client, http, fake, forward, name):
    def respond(request):
        if request.method == "PUT" and json.loads(request.body)["wait_ms"] > 1 and not tokens:
            long_waits.add(request.path)
        return forward(request)

    async def take(waiter):
        async with waiter.lock(name, ttl=600) as lock:
            tokens.append(lock.claim_id)

    async def run():
        async with holdfast.AsyncClient(fake(respond).url) as waiter:
            waits = asyncio.gather(*[take(waiter) for _ in range(100)])
            await asyncio.to_thread(eventually, lambda: len(view(http, name)["queue"]) == 100)
            queue = [entry["claim"] for entry in view(http, name)["queue"]]
            assert len(long_waits) == 32
            await asyncio.to_thread(holder.release)
            await asyncio.wait_for(waits, 4 * TIMEOUT)
            assert tokens == queue

    long_waits, tokens = set(), []
    holder = client.lock(name, ttl=600).acquire()
    asyncio.run(run())


def test_a_wait_without_a_request_is_renewed_and_keeps_its_limit(client, http, node, clock, monkeypatch, name):
    monkeypatch.setattr(holdfast._line, "_OPEN_MAX", 0)

    async def run():
        async with holdfast.AsyncClient(node) as waiter:
            with pytest.raises(holdfast.WaitTimeoutError):
                await waiter.lock(name, wait=0.3).acquire()
            assert not view(http, name)["queue"]
            waiting = asyncio.create_task(waiter.lock(name, ttl=60).acquire())
            await asyncio.to_thread(eventually, lambda: view(http, name)["queue"])
            await asyncio.to_thread(holder.release)
            clock.skipped = 21
            assert (await asyncio.wait_for(waiting, TIMEOUT)).held

    holder = client.lock(name, ttl=600, wait=0).acquire()
    asyncio.run(run())
