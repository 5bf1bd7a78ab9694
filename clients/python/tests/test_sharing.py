"""Threads, tasks and forked processes that share a session."""

import asyncio
from contextlib import ExitStack
from unittest.mock import patch

import pytest
from driving import in_child
from nodes import TIMEOUT, eventually
from test_locks import view

import holdfast
from holdfast._deadlock import Want


def claims(proxy, name):
    return [it for it in proxy.requests if it.method == "PUT" and name in it.path + it.body.decode()]


def test_users_are_served_in_the_order_of_their_calls(node, name):
    order = []

    async def use(client, session, number):
        for _ in range(4):
            # The task that acquires has ended while the lock is held.
            lock = await asyncio.create_task(client.lock(name, session=session, wait=TIMEOUT).acquire())
            order.append(number)
            await client.put(name, "v", guard=lock.guard)
            await lock.release()

    async def run():
        async with holdfast.AsyncClient(node) as client, client.session() as session:
            await asyncio.gather(*[use(client, session, number) for number in range(5)])

    asyncio.run(run())
    assert order == [0, 1, 2, 3, 4] * 4


def test_only_the_head_of_a_queue_searches_for_cycles(node, name):
    """A search by each user would take quadratic time, and keep the event loop from its keepalives."""

    async def run():
        async with holdfast.AsyncClient(node) as client, client.session() as session:
            lock = client.lock(name, session=session)
            async with lock:
                waits = [asyncio.create_task(client.lock(name, session=session).acquire()) for _ in range(100)]
                await asyncio.to_thread(eventually, lambda: search.called)
                for wait in waits:
                    wait.cancel()
                await asyncio.wait(waits)

    with patch.object(Want, "is_in_cycle", autospec=True, side_effect=Want.is_in_cycle) as search:
        asyncio.run(run())
    assert len({call.args[0] for call in search.call_args_list}) == 1


def test_only_the_user_that_a_writer_waits_for_may_pass_it(threads, fake, forward, connect, name):
    proxy = fake(forward)
    client = connect(proxy.url)
    session = client.session().acquire()
    with client.lock(name, shared=True, session=session):
        writer = threads.submit(client.lock(name, session=session).acquire)
        eventually(lambda: len(claims(proxy, name)) >= 3)
        for wait, error in [(0, holdfast.LockHeldError), (0.05, holdfast.WaitTimeoutError)]:
            reader = threads.submit(client.lock(name, shared=True, session=session, wait=wait).acquire)
            assert isinstance(reader.exception(TIMEOUT), error)
        client.lock(name, shared=True, session=session, wait=TIMEOUT).acquire().release()
    assert writer.result(TIMEOUT).held


@pytest.mark.parametrize("has_bystander", [False, True])
def test_a_deadlock_of_two_sessions_is_reported(threads, client, fake, forward, connect, http, name, has_bystander):
    def rival():
        with client.lock(f"{name}-b", session=theirs):
            client.lock(f"{name}-a", session=theirs).acquire()

    proxy = fake(forward)
    ours = connect(proxy.url)
    with ours.session(independent=True) as session, client.session() as theirs, ExitStack() as stack:
        stack.enter_context(ours.lock(f"{name}-a", session=session))
        threads.submit(rival)
        eventually(lambda: view(http, f"{name}-a")["queue"])
        if has_bystander:
            threads.submit(ours.lock(f"{name}-b", session=session).acquire)
            eventually(lambda: claims(proxy, f"{name}-b"))
        with pytest.raises(holdfast.ProblemError, match="would-deadlock") as caught:
            ours.lock(f"{name}-b", session=session, wait=TIMEOUT).acquire()
    assert len(caught.value.problem["stuck"]) == (3 if has_bystander else 2)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_inherited_objects_stay_with_the_parent(client, name):
    def child():
        assert not lock.held
        assert not session.held
        assert lock.lost.wait()
        for use in [
            lock.check,
            lock.downgrade,
            unused.acquire,
            client.lock("child", session=session).acquire,
            lambda: client.put("child", "v", session=session),
            lambda: leadership.publish("v"),
        ]:
            try:
                use()
            except holdfast.HoldfastError as error:
                errors.append(str(error))
        lock.__exit__(None, None, None)
        session.release()
        client.close()
        return [lock.token, sum("fork" in it for it in errors)]

    errors = []
    unused = client.lock("unused")
    with client.session() as session, client.lock(name, session=session) as lock, client.campaign(name) as leadership:
        assert in_child(child) == [lock.token, 6]
        client.put(name, "still held", guard=lock.guard)


def test_a_holder_does_not_queue_behind_a_set_that_waits_for_it(threads, fake, forward, connect, name):
    proxy = fake(forward)
    client = connect(proxy.url)
    session = client.session().acquire()
    with client.lock(name, session=session):
        both = threads.submit(client.lock_set([name, f"{name}2"], session=session).acquire)
        eventually(lambda: len(claims(proxy, name)) >= 2)
        client.lock(f"{name}2", session=session, wait=0.01).acquire().release()
    assert both.result(TIMEOUT).held
