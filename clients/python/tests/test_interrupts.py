"""Clean-up that is interrupted, or that runs where it cannot wait. The TTLs are long, so an expiry hides nothing."""

import asyncio
import gc
import json
import os
import subprocess
import sys
import threading
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from freezegun import freeze_time
from nodes import TIMEOUT, eventually
from test_locks import view

import holdfast
from holdfast._http import Connection

TTL = 600
PACKAGE = str(Path(holdfast.__file__).parent)


def is_free(http, name):
    lock = view(http, name)
    return not lock["holders"] and not lock["queue"]


def python(*arguments, **options):
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)} | options.pop("env", {})
    return subprocess.Popen([sys.executable, *arguments], env=environment, text=True, stdout=subprocess.PIPE, **options)


def output(program, *arguments):
    with python("-c", program, *arguments, stderr=subprocess.STDOUT) as process:
        try:
            return process.communicate(timeout=4 * TIMEOUT)[0]
        finally:
            process.kill()


class Interrupter:
    """Raises KeyboardInterrupt at the first instruction of the package at which it has not done so before."""

    def __init__(self):
        self.seen = set()
        self.errors = []
        """They keep their frames alive, as an error report does."""

    def _trace(self, frame, event, _):
        if not frame.f_code.co_filename.startswith(PACKAGE):
            return None
        frame.f_trace_opcodes = True
        place = (frame.f_code, frame.f_lasti)
        if event in ("call", "opcode") and place not in self.seen:
            self.seen.add(place)
            raise KeyboardInterrupt
        return self._trace

    def interrupt(self, function):
        sys._getframe().f_trace_opcodes = True  # Python 3.12 needs this before it traces any instruction.
        sys.settrace(self._trace)
        try:
            function()
        except KeyboardInterrupt as error:
            self.errors.append(error)
        finally:
            sys.settrace(None)


# An interrupt in a generator that is being closed cannot be raised.
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("call", ["block", "release"])
def test_an_interrupt_at_any_instruction_releases_the_lock(client, http, threads, name, call):
    def block(lock):
        with lock:
            pass

    session = client.session(TTL).acquire()
    interrupter = Interrupter()
    names = []
    while len(interrupter.errors) == len(names):
        names.append(f"{name}-{len(names)}")
        lock = client.lock(names[-1], **({"session": session} if len(names) % 2 else {"ttl": TTL}))
        function = partial(block, lock) if call == "block" else lock.acquire().release
        # On another thread, because an exception at some instructions leaves `sys.exc_info` set.
        threads.submit(interrupter.interrupt, function).result()
    assert len(names) > 50
    for lock_name in names:
        eventually(lambda lock_name=lock_name: is_free(http, lock_name))
    assert session.held


@pytest.mark.parametrize("in_session", [False, True])
def test_a_block_whose_exit_never_ran_is_not_taken_for_an_outer_one(client, name, in_session):
    def interrupt_exit(frame, *_):
        if frame.f_code.co_name == "__exit__":
            raise KeyboardInterrupt

    options = {"session": client.session(TTL).acquire()} if in_session else {"ttl": TTL}
    with suppress(KeyboardInterrupt), client.lock(name, **options) as first:
        sys.settrace(interrupt_exit)
    with client.lock(name, wait=TIMEOUT, **options):
        assert first.reason == "released"


@pytest.mark.parametrize("driver", ["driver.py", "async_driver.py"])
def test_a_thousand_interrupted_calls_leave_no_lock(node, http, name, driver):
    interrupt = {"op": "interrupt", "lock": name, "forever": True}
    commands = [
        {"op": "session", "session": "s", "ttl_ms": TTL * 1000},
        interrupt | {"rounds": 600, "seed": 1, "ttl_ms": TTL * 1000},
        interrupt | {"rounds": 200, "seed": 2, "session": "s"},
        interrupt | {"rounds": 200, "seed": 3, "ttl_ms": TTL * 1000, "also": [f"{name}/also"]},
    ]
    with python(Path(__file__).with_name(driver), stdin=subprocess.PIPE, env={"HOLDFAST_ENDPOINT": node}) as process:
        watchdog = threading.Timer(60 * TIMEOUT, process.kill)
        watchdog.start()
        try:
            print(*map(json.dumps, commands), sep="\n", file=process.stdin, flush=True)
            _, *results = (json.loads(process.stdout.readline()) for _ in commands)
            assert all(result["interrupted"] for result in results)
            eventually(lambda: all(is_free(http, f"{name}%2F{suffix}") for suffix in [*range(10), "also"]))
            assert process.poll() is None
        finally:
            watchdog.cancel()
            process.kill()


def test_a_cancelled_release_goes_on(node, http, name):
    async def run():
        async with holdfast.AsyncClient(node) as client:
            lock = await client.lock(name, ttl=TTL).acquire()
            releasing = asyncio.create_task(lock.release())
            await asyncio.sleep(0)
            releasing.cancel()
            await asyncio.to_thread(eventually, lambda: is_free(http, name))

    asyncio.run(run())


GEVENT = """
from gevent import monkey; monkey.patch_all()
import sys, time, gevent, holdfast
client, name = holdfast.Client(sys.argv[1]), sys.argv[2]
for job in range(10):
    try:
        with gevent.Timeout(None) as timeout, client.lock(f"{name}-{job}", ttl=600):
            gevent.get_hub().loop.run_callback(gevent.getcurrent().throw, timeout)  # It is due at the next switch.
    except gevent.Timeout:
        pass
gevent.get_hub().loop.run_callback(client.lock(f"{name}-10", ttl=600).acquire().release)
for job in range(11):
    client.lock(f"{name}-{job}", wait=30).acquire()
print("released")
"""


def test_gevent_can_interrupt_a_release_or_run_it_in_its_hub(node, name):
    assert output(GEVENT, node, name) == "released\n"


def rows(client, name, errors):
    with client.lock(name, ttl=TTL):
        try:
            yield
        finally:
            try:
                client.get(name)
            except holdfast.InvalidRequestError as error:
                errors.append(error)


@pytest.fixture
def on_client_thread(client, monkeypatch):
    """Runs a function in the middle of a request."""
    request = Connection.request
    pending = []

    def run_pending(*arguments):
        if pending and threading.current_thread() is not threading.main_thread():
            pending.pop()()
        return request(*arguments)

    def run(function):
        pending.append(function)
        client.get("none")
        assert not pending

    monkeypatch.setattr(Connection, "request", run_pending)
    return run


def test_the_clients_own_thread_can_clean_up(client, http, on_client_thread, name):
    errors = []
    generator = rows(client, name, errors)
    next(generator)
    watch = client.watch(name)
    next(watch)
    lock = client.lock(f"{name}-handle", ttl=TTL).acquire()
    for clean_up in [generator.close, lock.release, watch.close, client.config(name, allow_empty=True).close]:
        on_client_thread(clean_up)
    eventually(lambda: is_free(http, name) and is_free(http, f"{name}-handle"))
    assert len(errors) == 1


def test_a_release_does_not_wait_for_a_thread_that_waits_for_it(client, http, threads, on_client_thread, name):
    lock = client.lock(name, ttl=TTL).acquire()
    is_stuck, has_released = threading.Event(), threading.Event()
    in_time = []
    stuck = threads.submit(on_client_thread, lambda: in_time.append(is_stuck.set() or has_released.wait(TIMEOUT)))
    assert is_stuck.wait(TIMEOUT)
    lock.release()
    has_released.set()
    stuck.result()
    assert (in_time, lock.held) == ([True], False)
    eventually(lambda: is_free(http, name))


def test_a_collected_generator_keeps_its_lock_while_it_cleans_up(client, http, name):
    def cleaning():
        _cycle = yield
        with client.lock(name, ttl=TTL) as lock:
            try:
                yield
            finally:
                was_lost.append(lock.lost.wait(1.2))

    was_lost = []
    generator = cleaning()
    next(generator)
    generator.send(generator)
    del generator
    # Before Python 3.11, the client's reference to the frame keeps such a cycle alive.
    gc.collect()
    assert was_lost == ([False] if sys.version_info >= (3, 11) else [])


AT_EXIT = """
import os, sys, holdfast
client = holdfast.Client(sys.argv[1])
class Job:
    def __init__(self):
        self.lock = client.lock(sys.argv[2]).acquire()
    def __del__(self, write=os.write):
        self.lock.release()
        write(1, b"released")
job = Job()
"""


def test_a_release_returns_while_the_interpreter_shuts_down(node, name):
    assert output(AT_EXIT, node, name) == "released"


def has_been_renewed(lock, clock):
    """Moves the lease clock past the next renewal, and returns the condition that it has taken place."""
    clock.skipped += TTL / 3
    return lambda: lock.remaining > TTL * 0.9


def test_locks_are_renewed_during_and_after_frozen_time(node, connect, clock, name):
    async def hold(lock):
        await asyncio.to_thread(eventually, has_been_renewed(lock, clock))

    async def run():
        blocking = connect(node)
        async with holdfast.AsyncClient(node) as client:
            locks = [blocking.lock(f"{name}-blocking", ttl=TTL).acquire(), await client.lock(name, ttl=TTL).acquire()]
            with freeze_time("2024-01-01", ignore=["nodes"]):
                for lock in locks:
                    await hold(lock)
            for lock in locks:
                await hold(lock)

    asyncio.run(run())
