"""A burst of calls, waits or edits leaves the event loop time to renew sessions."""

import asyncio
import time
from unittest.mock import patch

from fake import FREEZE, events, problem, script
from nodes import eventually
from test_streams import change, item

import holdfast
from holdfast import _snapshot, _transport


def test_a_burst_of_calls_starts_a_few_in_each_turn_of_the_loop(node, monkeypatch):
    real, started = _transport.attempt, []
    monkeypatch.setattr(_transport, "attempt", lambda *args: started.append(1) or real(*args))

    async def burst():
        async with holdfast.AsyncClient(node) as client:
            calls = asyncio.gather(*[client.put(f"burst/{n}", "v") for n in range(100)])
            per_turn = []
            while not calls.done():
                await asyncio.sleep(0)
                per_turn.append(len(started))
                started.clear()
            assert len(set(await calls)) == 100
            assert max(per_turn) <= 5

    asyncio.run(burst())


def test_a_release_does_not_wait_behind_a_burst(node, name):
    async def burst():
        async with holdfast.AsyncClient(node) as client:
            lock = await client.lock(name).acquire()
            calls = [asyncio.create_task(client.put(f"{name}/{n}", "v")) for n in range(400)]
            await asyncio.sleep(0)
            await lock.release()
            assert sum(call.done() for call in calls) < 200
            await asyncio.gather(*calls)

    asyncio.run(burst())


def test_a_burst_on_a_busy_loop_starts_more_in_each_turn(fake):
    server = fake(script(problem(404, "key-not-found")))

    async def burst():
        async with holdfast.AsyncClient(server.url) as client:
            with patch.object(_transport, "attempt", wraps=_transport.attempt) as attempt:
                calls = asyncio.gather(*[client.get("k") for _ in range(100)])
                for _ in range(12):
                    busy_until = time.thread_time() + 0.03
                    while time.thread_time() < busy_until:
                        pass
                    await asyncio.sleep(0)
                assert attempt.call_count > 5 * 12
                await calls

    asyncio.run(burst())


def test_a_backlog_of_edits_is_merged_in_few_steps(fake, connect, monkeypatch):
    real, merged = _snapshot.ConfigSnapshot.__init__, []
    monkeypatch.setattr(_snapshot.ConfigSnapshot, "__init__", lambda *args: merged.append(1) or real(*args))
    state = "state", "a-1", {"revision": 1, "items": [item(f"old/{n}") for n in range(3000)]}
    stream = events(state, *map(change, range(2, 301)), ("change", "a-301", change(2, "delete")[2] | {"revision": 301}))
    watches = script(stream, FREEZE)
    server = fake(lambda request: watches(request) if request.method == "GET" else (200, {}))
    with connect(server.url).config("") as config:
        eventually(lambda: config.current.revision == 301)
        assert (len(config.current), "k2" in config, "k300" in config) == (3298, False, True)
    assert len(merged) < 50
