"""The test driver of clients/DRIVER.md, for AsyncClient."""

import asyncio
import json
import sys
import time
from contextlib import suppress

from driving import SHORT_WORK, Command, Driver, describe, in_child, tree

import holdfast

driver = Driver(holdfast.AsyncClient())
workers = []


async def acquire(command):
    try:
        lock = await asyncio.wait_for(driver.claim(command).acquire(), command.cancel_ms / 1000 or None)
    except asyncio.TimeoutError:
        return {"cancelled": True}
    driver.locks[command.lock] = lock
    return {"token": lock.tokens[command.lock]}


async def block(command, lock):
    try:
        for pause in command.steps(lock):
            await asyncio.sleep(pause)
    except (holdfast.LockLostError, asyncio.CancelledError):
        command.record("lost", lock.token, reason=driver.reason(lock))
        ends_at = time.monotonic() + command.cleanup_ms / 1000
        while (left := ends_at - time.monotonic()) > 0:
            with suppress(asyncio.CancelledError):  # A check can fail before the client cancels the block.
                await asyncio.sleep(left)
        raise
    finally:
        command.record("end", lock.token)


async def work(command):
    try:
        for _ in range(command.rounds):
            has_entered = False
            async with driver.claim(command) as lock:
                has_entered = True
                await block(command, lock)
    except holdfast.HoldfastError as error:
        if not has_entered:
            command.record("error", **describe(error))
    finally:
        command.record("done")


async def short_block(command):
    """Returns the time that it took."""
    started_at = time.monotonic()
    async with driver.claim(command):
        await asyncio.sleep(SHORT_WORK)
    return time.monotonic() - started_at


async def interrupt(command):
    usual = sorted([await short_block(command.on_lock(number)) for number in range(5)])[2]
    interrupted = 0
    for claim, delay in command.interruptions(usual):
        task = asyncio.create_task(short_block(claim))
        asyncio.get_running_loop().call_later(delay, task.cancel)
        try:
            await task
        except (asyncio.CancelledError, holdfast.LockHeldError):
            interrupted += 1
    return {"interrupted": interrupted}


async def after_fork(command):
    inherited = driver.locks[command.lock]
    result = {"held": inherited.held, "in_session": ""}
    await inherited.release()
    name = f"{command.lock}/child"
    try:
        lock = await driver.client.lock(name, session=driver.sessions[command.session], wait=0).acquire()
        await lock.release()
    except holdfast.HoldfastError as error:
        result["in_session"] = str(error)
    async with driver.client.lock(name, wait=0) as lock:
        return result | {"token": lock.token}


async def execute(command):
    match command.op:
        case "session":
            driver.sessions[command.session] = await driver.session(command).acquire()
            return {"id": driver.sessions[command.session].id}
        case "end_session":
            await driver.sessions[command.session].release()
        case "lock":
            return await acquire(command)
        case "held":
            return {"held": driver.locks[command.lock].held}
        case "holding":
            return driver.holding()
        case "lost":
            await driver.locks[command.lock].lost.wait()
            return {"reason": driver.reason(driver.locks[command.lock])}
        case "downgrade":
            await driver.locks[command.lock].downgrade()
        case "release":
            await driver.locks[command.lock].release()
        case "work":
            workers.append(asyncio.create_task(work(command)))
        case "nest":
            async with driver.claim(command), driver.claim(command.nested()):
                pass
        case "interrupt":
            return await interrupt(command)
        case "close":
            await driver.close(command)
        case "fork":
            return in_child(lambda: asyncio.run(after_fork(command)))
        case "get":
            item = await driver.client.get(command.key)
            return {"value": item.text, "revision": item.mod_revision}
        case "put":
            return {"revision": await driver.put(command)}
        case "txn":
            result = await driver.txn(command)
            return {"revision": result.revision if result else 0}
        case "watch":
            if driver.watch:
                await driver.watch.close()
            driver.watch = driver.client.watch(command.key)
        case "next":
            return {"values": [change.item.text for change in (await anext(driver.watch)).changes]}
        case "live":
            driver.live = await driver.start_live(command)
        case "config":
            error = driver.live.follow_error
            return {"config": tree(driver.live.current), "follow_error": error and str(error)}
        case "end_live":
            await driver.live.close()
        case _:
            raise ValueError(f"unknown op {command.op!r}")
    return {}


async def main():
    while line := await asyncio.to_thread(sys.stdin.readline):
        try:
            result = await execute(Command(**json.loads(line)))
        except holdfast.HoldfastError as error:
            result = {"error": describe(error)}
        print(json.dumps(result), flush=True)


asyncio.run(main())
