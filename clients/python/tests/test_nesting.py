"""A wait is refused only if it certainly cannot succeed."""

import asyncio
import contextvars
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, contextmanager

import pytest
from nodes import TIMEOUT, eventually
from test_locks import view

import holdfast
from holdfast import _claim


@pytest.fixture(autouse=True)
def _early_warning(monkeypatch):
    monkeypatch.setattr(_claim, "OVERDUE", 0.1)


@contextmanager
def wrapped(lock):
    with lock:
        yield


@asynccontextmanager
async def async_wrapped(lock):
    async with lock:
        yield


def warnings(caplog):
    return [message for message in caplog.messages if "not reentrant" in message]


def test_a_refused_wait_with_a_limit_is_a_timeout_unless_one_function_has_both_blocks(client, name):
    with wrapped(wrapped(client.lock(name))):
        with pytest.raises(holdfast.WaitTimeoutError, match="would-deadlock"):
            client.lock(name, wait=TIMEOUT).acquire()
        with pytest.raises(holdfast.WaitTimeoutError, match="would-deadlock"):
            client.locked(name, wait=TIMEOUT)(print)()
        with pytest.raises(holdfast.ProblemError, match="would-deadlock") as caught, client.lock(name, wait=TIMEOUT):
            pass
    assert not isinstance(caught.value, holdfast.WaitTimeoutError)


@pytest.mark.parametrize("in_session", [False, True])
@pytest.mark.parametrize("pool", ["work items", "contexts"])
def test_the_jobs_of_a_pooled_thread_contend(client, caplog, name, in_session, pool):
    session = client.session().acquire() if in_session else None
    first, second = jobs = [wrapped(client.lock(name, session=session, wait=TIMEOUT)) for _ in range(2)]

    def like_anyio():
        for job in jobs:
            contextvars.copy_context().run(job.__enter__)

    with ThreadPoolExecutor(1) as thread:
        if pool == "contexts":
            waiting = thread.submit(like_anyio)
        else:
            thread.submit(first.__enter__)
            waiting = thread.submit(second.__enter__)
        eventually(lambda: warnings(caplog) or waiting.done())
        first.__exit__(None, None, None)
        waiting.result()
    second.__exit__(None, None, None)
    (warning,) = warnings(caplog)
    assert warning.count(__file__) == 2


def test_a_nested_reader_waits_for_a_writer_to_give_up(client, http, threads, name):
    writer = client.lock(name)

    def give_up():
        eventually(lambda: len(view(http, name)["queue"]) != 1)
        writer.release()

    with client.lock(name, shared=True):
        threads.submit(writer.acquire)
        eventually(lambda: view(http, name)["queue"])
        threads.submit(give_up)
        with client.lock(name, shared=True, wait=TIMEOUT) as inner:
            assert inner.held


def test_a_block_with_a_maximum_hold_is_waited_for(client, name):
    with client.lock(name, max_hold=60), pytest.raises(holdfast.WaitTimeoutError, match="wait-timeout"):
        client.lock(name, wait=0.01).acquire()


def test_a_task_that_the_block_awaits_gets_a_warning_and_waits_until_its_limit(node, caplog, name):
    async def run():
        async with holdfast.AsyncClient(node) as client, async_wrapped(client.lock(name)):
            await asyncio.gather(client.locked(name, wait=1)(asyncio.sleep)(0))

    with pytest.raises(holdfast.WaitTimeoutError, match="wait-timeout"):
        asyncio.run(run())
    assert len(warnings(caplog)) == 1


def test_a_deadlock_through_a_task_that_the_block_awaits_gets_a_warning(node, http, caplog, name):
    def has_warned():
        return any("/inner" in it and "unreported deadlock" in it for it in caplog.messages)

    async def run():
        async with holdfast.AsyncClient(node) as client, client.session() as ours, client.session() as theirs:
            rival = await client.lock(f"{name}/inner", session=theirs).acquire()
            async with client.lock(name, session=ours):
                waiting = asyncio.create_task(client.lock(name, session=theirs).acquire())
                await asyncio.to_thread(eventually, lambda: view(http, name)["queue"])
                inner = asyncio.create_task(client.lock(f"{name}/inner", session=ours).acquire())
                await asyncio.to_thread(eventually, has_warned)
            await waiting
            await rival.release()
            assert (await inner).held

    asyncio.run(run())


@pytest.mark.parametrize("in_session", [False, True])
def test_a_task_that_outlives_the_block_gets_the_lock(node, caplog, name, in_session):
    async def run():
        asyncio.get_running_loop().set_task_factory(getattr(asyncio, "eager_task_factory", None))
        async with holdfast.AsyncClient(node) as client:
            session = await client.session().acquire() if in_session else None
            async with client.lock(name, session=session):
                child = asyncio.create_task(client.lock(name, session=session).acquire())
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(asyncio.shield(child), 0.01)
                await asyncio.to_thread(eventually, lambda: warnings(caplog))
            assert (await child).held

    asyncio.run(run())
    assert len(warnings(caplog)) == 1


def test_a_plain_block_is_recognized_without_its_source(client, node, name):
    program = """
def blocking():
    with client.lock(name):
        client.lock(name, wait=3).acquire()

async def in_task():
    async with holdfast.AsyncClient(node) as client, client.lock(name):
        await client.lock(name, wait=3).acquire()
"""
    names = {"client": client, "holdfast": holdfast, "name": name, "node": node}
    exec(program, names)
    with pytest.raises(holdfast.WaitTimeoutError, match="would-deadlock"):
        names["blocking"]()
    with pytest.raises(holdfast.WaitTimeoutError, match="would-deadlock"):
        asyncio.run(names["in_task"]())


def test_a_block_that_is_entered_by_a_call_outlives_its_exit_method(client, name):
    with ExitStack() as stack:
        detached = stack.enter_context(client.lock(f"{name}/detached", ttl=60))
        stack.pop_all()
    entered = client.lock(name, ttl=60)
    assert hasattr(entered, "__exit__") and entered.__enter__()  # noqa: PT018
    with pytest.raises(holdfast.WaitTimeoutError, match="wait-timeout"):
        client.lock(name, wait=0.6).acquire()
    for lock in [detached, entered]:
        assert lock.held
        lock.release()


def test_the_warning_for_an_exit_stack_names_the_program(client, caplog, name):
    with ExitStack() as stack:
        stack.enter_context(client.lock(name))
        with pytest.raises(holdfast.WaitTimeoutError):
            stack.enter_context(client.lock(name, wait=2))
    assert caplog.text.count(__file__) == 2
