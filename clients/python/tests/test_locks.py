"""Locks, sessions and elections on a real node."""

import asyncio
import gc
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from nodes import TIMEOUT, eventually

import holdfast
from holdfast import _claim


def view(http, name):
    return http.get(f"/namespaces/default/locks/{name}").json()


def force_release(http, name, token):
    body = {"fencing_token": token, "reason": "test"}
    http.post(f"/namespaces/default/locks/{name}/force-release", json=body).raise_for_status()


def test_a_lock_excludes_others_until_it_is_released(client, node, connect):
    with client.lock("a/b") as first:
        with pytest.raises(holdfast.LockHeldError):
            client.lock("a/b", wait=0).acquire()
        with pytest.raises(holdfast.WaitTimeoutError):
            connect(node).lock("a/b", wait=0.01).acquire()
    assert (first.held, first.reason, first.lost.is_set()) == (False, "released", True)
    with pytest.raises(holdfast.InvalidRequestError):
        first.acquire()
    with client.lock("a/b", wait=0) as second:
        assert second.token > first.token


def test_threads_take_turns(client):
    def increment(_):
        with client.lock("turns") as lock:
            item = client.get("turns")
            client.put("turns", str(int(item.text if item else 0) + 1), guard=lock.guard)

    with ThreadPoolExecutor(3) as threads:
        list(threads.map(increment, range(6)))
    assert client.get("turns").text == "6"


def test_shared_locks_semaphores_and_sets(client, http):
    with client.lock("r", shared=True), client.semaphore("s", 3, permits=2), client.semaphore("s", 3):
        for request in [client.lock("r", wait=0), client.semaphore("s", 3, wait=0), client.lock_set(["r"], wait=0)]:
            with pytest.raises(holdfast.LockHeldError):
                request.acquire()
        with client.lock_set(["w"], shared=["r"]) as both:
            assert both.tokens.keys() == {"r", "w"}
            client.put("set", "v", guard=both.guard)
    assert http.get(f"/sessions/{both.session_id}").status_code == 410


def test_a_forced_release_ends_one_claim_of_a_session(client, http, clock):
    with client.session(60) as session, client.lock("kept", session=session) as kept:
        client.put("ephemeral", "v", session=session)
        forced = client.lock_set(["f1", "f2"], session=session).__enter__()
        force_release(http, "f1", forced.tokens["f1"])
        with pytest.raises(holdfast.StaleTokenError):
            client.put("k", "v", guard=forced.guard)
        clock.skipped = 21
        assert forced.lost.wait(TIMEOUT)
        with pytest.raises(holdfast.LockLostError, match="revoked"):
            forced.__exit__(None, None, None)
        assert kept.held
    assert client.get("ephemeral") is None


def test_a_loss_cancels_an_async_block(node, http):
    async def hold():
        async with holdfast.AsyncClient(node) as client, client.lock("async", ttl=2) as lock:
            force_release(http, "async", lock.token)
            await asyncio.Event().wait()

    # A claim's own session ends with it.
    with pytest.raises(holdfast.LockLostError, match="session-ended"):
        asyncio.run(asyncio.wait_for(hold(), TIMEOUT))


def test_a_cancelled_wait_leaves_the_queue(node, client, http):
    async def wait_and_cancel():
        async with holdfast.AsyncClient(node) as other:
            waiting = asyncio.create_task(other.lock("cancel").acquire())
            await asyncio.to_thread(eventually, lambda: view(http, "cancel")["queue"])
            waiting.cancel()
            await asyncio.wait([waiting])

    with client.lock("cancel"):
        asyncio.run(wait_and_cancel())
        assert view(http, "cancel")["queue"] == []


def test_an_interrupted_wait_leaves_the_queue(client, http, node, connect):
    def interrupt():
        eventually(lambda: view(http, "interrupt")["queue"])
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    with connect(node).lock("interrupt"):
        threading.Thread(target=interrupt).start()
        with pytest.raises(KeyboardInterrupt):
            client.lock("interrupt").acquire()
        signal.signal(signal.SIGINT, previous)
        assert view(http, "interrupt")["queue"] == []


def test_a_wait_longer_than_the_servers_limit_keeps_its_claim(client, http, monkeypatch, node, connect):
    monkeypatch.setattr(_claim, "_WAIT_MAX", 0.02)
    with ThreadPoolExecutor(1) as threads:
        with connect(node).lock("long"):
            waiting = threads.submit(client.lock("long").acquire)
            (queued,) = eventually(lambda: view(http, "long")["queue"])
            with pytest.raises(holdfast.WaitTimeoutError):
                client.lock("long", wait=0.2).acquire()
            assert [entry["claim"] for entry in view(http, "long")["queue"]] == [queued["claim"]]
        assert waiting.result().claim_id == queued["claim"]
        waiting.result().release()


def test_lost_responses_have_no_second_effect(lossy, connect, http):
    client = connect(lossy.url)
    with client.session() as session, client.lock("lossy", session=session, wait=0) as lock:
        revision = client.put("lossy", "v", if_revision=0, guard=lock.guard)
        assert [holder["fencing_token"] for holder in view(http, "lossy")["holders"]] == [lock.token]
    assert view(http, "lossy")["holders"] == []
    versions = http.get("/namespaces/default/history/lossy").json()["versions"]
    assert [version["mod_revision"] for version in versions] == [revision]


def test_an_observer_follows_the_leader_and_its_value(client):
    with client.observe("e/1") as leaders:
        assert leaders.next(TIMEOUT) is None
        with client.campaign("e/1") as leadership:
            assert leaders.next(TIMEOUT) == holdfast.Leader(leadership.token, None)
            leadership.publish(b"\xff")
            assert leaders.next(TIMEOUT) == holdfast.Leader(leadership.token, b"\xff")
            client.put("led", "v", guard=leadership.guard)
        assert leaders.next(TIMEOUT) is None


def test_closing_a_client_ends_its_locks_and_calls(client, http):
    lock = client.lock("closed", ttl=60).acquire()
    with ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(client.lock("closed").acquire)
        eventually(lambda: view(http, "closed")["queue"])
        client.close()
        assert isinstance(waiting.exception(TIMEOUT), holdfast.ClosedError)
    assert (lock.held, lock.reason, lock.lost.is_set()) == (False, "closed", True)
    assert view(http, "closed")["holders"] == []
    with pytest.raises(holdfast.ClosedError):
        client.get("k")


def test_a_forgotten_client_stops_its_thread(node):
    before = set(threading.enumerate())
    assert holdfast.Client(node).get("none") is None
    gc.collect()
    eventually(lambda: set(threading.enumerate()) <= before)


def test_a_thread_can_connect_by_name_after_the_main_thread_has_ended(node):
    program = """
import sys, threading, holdfast
client = holdfast.Client(sys.argv[1])
def work():
    threading.main_thread().join()
    with client.lock("late") as lock:
        print(lock.held)
threading.Thread(target=work).start()
"""
    command = [sys.executable, "-c", program, node.replace("127.0.0.1", "localhost")]
    assert subprocess.check_output(command, text=True, timeout=TIMEOUT) == "True\n"
