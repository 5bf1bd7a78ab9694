"""Nested locks, shared sessions, and the options for jobs."""

import asyncio
import json
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from fake import script
from nodes import TIMEOUT, eventually
from test_locks import view

import holdfast


def test_nesting_fails_at_once(client, node):
    with client.lock("nested"), client.semaphore("nested-s", 3, permits=2):
        for inner in [client.lock("nested"), client.lock_set(["nested"]), client.semaphore("nested-s", 3, permits=2)]:
            with pytest.raises(holdfast.ProblemError, match="would-deadlock"):
                inner.acquire()

    async def nest():
        async with holdfast.AsyncClient(node) as client, client.lock("nested"):
            await client.locked("nested")(asyncio.sleep)(0)

    with pytest.raises(holdfast.ProblemError, match="would-deadlock"):
        asyncio.run(nest())


def test_a_lock_that_was_passed_to_another_thread_is_waited_for(client, http):
    first = client.lock("passed").acquire()
    threading.Thread(target=lambda: eventually(lambda: view(http, "passed")["queue"]) and first.release()).start()
    with client.lock("passed") as second:
        assert second.token > first.token


def test_the_threads_of_a_session_queue_unless_they_deadlock(client):
    both_hold = threading.Barrier(2)

    def increment(number):
        with client.lock(f"own-{number}", session=session), client.lock("queued", session=session):
            client.put("queued", str(int(client.get("queued").text) + 1))

    def cross(first, second):
        with client.lock(first, session=session):
            both_hold.wait(TIMEOUT)
            try:
                client.lock(second, session=session, wait=TIMEOUT).acquire().release()
            except holdfast.ProblemError as error:
                return error.code

    client.put("queued", "0")
    with client.session() as session, ThreadPoolExecutor(4) as threads:
        list(threads.map(increment, range(8)))
        assert set(threads.map(cross, "xy", "yx")) - {None} == {"would-deadlock"}
    assert client.get("queued").text == "8"


def test_a_decorated_job_runs_once_within_its_minimum_hold_time(client, http):
    @client.locked(lambda user: f"user:{user}", min_hold=60)
    def job(user):
        return view(http, f"user:{user}")["holders"][0]["label"]

    assert job("ann@example.com").startswith(socket.gethostname())
    with pytest.raises(holdfast.LockHeldError):
        job("ann@example.com")
    with pytest.raises(holdfast.InvalidRequestError):
        client.locked("a")(asyncio.sleep)


def test_a_lock_ends_with_its_maximum_hold_time(client, clock):
    with client.session(600) as session:
        lock = client.lock("größe; 100%", session=session, max_hold=20).acquire()
        client.put("limited", "v", guard=lock.guard)
        clock.skipped = 21
        assert lock.lost.wait(TIMEOUT)
        with client.lock("größe; 100%", wait=TIMEOUT):
            assert (lock.reason, session.held) == ("deadline", True)


GRANTED = 201, {"state": "held", "fencing_token": 7, "session": "s"}
DONE = 204, b""


def test_a_minimum_hold_is_part_of_the_claim(fake, connect):
    server = fake(script(GRANTED, DONE))
    connect(server.url).lock("a", min_hold=60).acquire()
    assert [(it.method, json.loads(it.body).get("min_hold_ms")) for it in server.requests] == [("PUT", 60_000)]


def test_a_minimum_hold_can_last_30_days(client, http, name):
    client.lock(name, min_hold=30 * 86_400).acquire().release()
    assert view(http, name)["hold"]["remaining_ms"] > 29 * 86_400_000


def test_a_refused_caller_learns_of_the_hold(client):
    client.lock("s3://bucket/../held/", min_hold=60).acquire().release()
    with pytest.raises(holdfast.LockHeldError) as caught:
        client.lock("s3://bucket/../held/", wait=0).acquire()
    assert caught.value.problem["hold"]["kind"] == "minimum"


def test_a_downgraded_lock_admits_readers_but_no_writer(client):
    with client.lock("/downgrade/../a") as lock:
        client.put("downgrade", "v", guard=lock.guard)
        lock.downgrade()
        lock.downgrade()
        with pytest.raises(holdfast.LockHeldError):
            client.lock("/downgrade/../a", wait=0).acquire()
        with client.lock("/downgrade/../a", shared=True, wait=TIMEOUT):
            assert lock.held
    with pytest.raises(holdfast.LockLostError):
        lock.downgrade()
    with pytest.raises(holdfast.InvalidRequestError):
        client.lock_set(["a"]).downgrade()
