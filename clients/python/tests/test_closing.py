"""Locks that the client takes from running work: by a close, or at the maximum hold."""

import asyncio

import pytest
from fake import FREEZE, problem
from nodes import TIMEOUT, eventually
from test_locks import view
from test_renewal import healthy

import holdfast


def deletes(server):
    return [request.path for request in server.requests if request.method == "DELETE"]


def skip_until(clock, condition):
    def step():
        clock.skipped += 0.5
        return condition()

    eventually(step)


@pytest.mark.parametrize("kind", ["lock", "set", "in session", "end of session"])
def test_a_close_renews_a_block_until_it_has_ended(client, http, clock, threads, name, kind):
    session = client.session(60, lock_delay=30).acquire()
    options = {"session": session} if "session" in kind else {"ttl": 60}
    lock = client.lock_set([name], **options) if kind == "set" else client.lock(name, **options)
    lock.__enter__()
    clock.skipped = 16
    closing = threads.submit(session.release if kind == "end of session" else client.close)
    assert lock.lost.wait(TIMEOUT)
    client.put(name, "cleaning up", guard=lock.guard)
    clock.skipped = 18
    # The lock itself has ended, so only its lease shows the renewal.
    eventually(lambda: lock._holder.hold._lease.state()[0] > 50)
    assert view(http, name)["holders"]
    with pytest.raises(holdfast.LockLostError):
        lock.__exit__(None, None, None)
    closing.result(TIMEOUT)
    assert http.post(f"/namespaces/default/locks/{name}/claims", json={"ttl_ms": 5000}).status_code == 201


@pytest.mark.parametrize("in_session", [False, True])
def test_a_block_that_does_not_end_is_left_to_expire(client, http, clock, threads, name, in_session):
    options = {"session": client.session(600).acquire()} if in_session else {"ttl": 600}
    lock = client.lock(name, **options).__enter__()
    skip_until(clock, threads.submit(client.close).done)
    assert view(http, name)["holders"]
    with pytest.raises(holdfast.LockLostError, match="closed"):
        lock.__exit__(None, None, None)


def test_an_async_block_can_close_its_own_client(node, http, name):
    async def run():
        async with holdfast.AsyncClient(node) as client, client.lock(name) as lock:
            try:
                await client.close()
            finally:
                await client.put(name, "cleaning up", guard=lock.guard)

    with pytest.raises(holdfast.LockLostError, match="closed"):
        asyncio.run(run())
    assert not view(http, name)["holders"]


def test_a_handle_can_be_released_after_a_close_has_deleted_it(node, name):
    async def run():
        async with holdfast.AsyncClient(node) as client:
            lock = await client.lock(name, session=await client.session().acquire()).acquire()
        await lock.release()

    asyncio.run(run())


def test_the_lock_delay_follows_a_handle_that_was_not_released(client, http, name):
    with client.session(lock_delay=30) as session:
        client.lock(name, session=session).acquire()
    assert not view(http, name)["holders"]
    with pytest.raises(holdfast.LockHeldError):
        client.lock(name, wait=0).acquire()


def test_a_rejected_close_never_skips_the_lock_delay(fake, forward, connect, name):
    proxy = fake(lambda request: problem(403, "forbidden") if "lost" in request.path else forward(request))
    client = connect(proxy.url)
    session = client.session(lock_delay=30).acquire()
    client.lock(name, session=session).acquire()
    with pytest.raises(holdfast.ProblemError, match="forbidden"):
        session.release()
    client.close()
    assert set(deletes(proxy)) == {f"/v1/sessions/{session.id}?lost=true"}


def test_a_close_can_keep_the_sessions(client, http, name):
    lock = client.lock(name).acquire()
    client.close(keep_sessions=True)
    assert lock.reason == "closed"
    assert view(http, name)["holders"]


def test_a_close_gives_up_on_a_silent_cluster(fake, connect):
    server = fake(lambda request: FREEZE if request.method == "DELETE" else healthy(request))
    client = connect(server.url, deadline=1)
    for _ in range(20):
        client.session(600).acquire()
    client.close()
    assert len(set(deletes(server))) == 8


@pytest.mark.parametrize(("enter", "lock_delay", "grace"), [("__enter__", 0, 5), ("acquire", 20, 20)])
def test_a_claim_outlasts_its_maximum_hold(client, http, clock, name, enter, lock_delay, grace):
    session = client.session(600, lock_delay=lock_delay).acquire()
    lock = getattr(client.lock(name, session=session, max_hold=100), enter)()
    started_at = holdfast._clock.now()
    clock.skipped = 100
    assert lock.reason == "deadline"
    skip_until(clock, lambda: not view(http, name)["holders"])
    assert holdfast._clock.now() - started_at >= 100 + grace - 1


@pytest.mark.parametrize("cause", ["close", "end of session", "max_hold"])
def test_a_cancelled_block_has_its_lock_delay_because_its_thread_may_go_on(node, http, name, cause):
    async def run():
        async with holdfast.AsyncClient(node) as client:
            session = await client.session(lock_delay=600).acquire()
            async with client.lock(name, session=session, max_hold=0.2 if cause == "max_hold" else None):
                if cause != "max_hold":
                    await asyncio.shield(client.close() if cause == "close" else session.release())
                await asyncio.sleep(TIMEOUT)

    with pytest.raises(holdfast.LockLostError):
        asyncio.run(run())
    assert view(http, name)["delay_remaining_ms"] > 500_000
