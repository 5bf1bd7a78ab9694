"""The test driver of clients/DRIVER.md, for the blocking client."""

import json
import signal
import sys
import threading
import time

from driving import SHORT_WORK, Command, Driver, describe, in_child, tree

import holdfast

driver = Driver(holdfast.Client())


def acquire(command):
    """Only an interrupt cancels a blocking call."""
    lock = driver.claim(command)
    try:
        signal.setitimer(signal.ITIMER_REAL, command.cancel_ms / 1000)
        try:
            lock.acquire()
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
    except KeyboardInterrupt:
        if not lock.held:
            return {"cancelled": True}
    driver.locks[command.lock] = lock
    return {"token": lock.tokens[command.lock]}


def block(command, lock):
    try:
        for pause in command.steps(lock):
            time.sleep(pause)
    except holdfast.LockLostError:
        command.record("lost", lock.token, reason=driver.reason(lock))
        time.sleep(command.cleanup_ms / 1000)
        raise
    finally:
        command.record("end", lock.token)


def work(command):
    try:
        for _ in range(command.rounds):
            has_entered = False
            with driver.claim(command) as lock:
                has_entered = True
                block(command, lock)
    except holdfast.HoldfastError as error:
        if not has_entered:
            command.record("error", **describe(error))
    finally:
        command.record("done")


def short_block(command):
    """Returns the time that it took."""
    started_at = time.monotonic()
    with driver.claim(command):
        time.sleep(SHORT_WORK)
    return time.monotonic() - started_at


def interrupt(command):
    usual = sorted(short_block(command.on_lock(number)) for number in range(5))[2]
    interrupted = 0
    for claim, delay in command.interruptions(usual):
        try:
            try:
                signal.setitimer(signal.ITIMER_REAL, delay)
                short_block(claim)
            finally:
                signal.setitimer(signal.ITIMER_REAL, 0)
        except (KeyboardInterrupt, holdfast.LockHeldError):
            interrupted += 1
    return {"interrupted": interrupted}


def after_fork(command):
    inherited = driver.locks[command.lock]
    result = {"held": inherited.held, "in_session": ""}
    inherited.release()
    name = f"{command.lock}/child"
    try:
        driver.client.lock(name, session=driver.sessions[command.session], wait=0).acquire().release()
    except holdfast.HoldfastError as error:
        result["in_session"] = str(error)
    with driver.client.lock(name, wait=0) as lock:
        return result | {"token": lock.token}


def execute(command):
    match command.op:
        case "session":
            driver.sessions[command.session] = driver.session(command).acquire()
            return {"id": driver.sessions[command.session].id}
        case "end_session":
            driver.sessions[command.session].release()
        case "lock":
            return acquire(command)
        case "held":
            return {"held": driver.locks[command.lock].held}
        case "holding":
            return driver.holding()
        case "lost":
            driver.locks[command.lock].lost.wait()
            return {"reason": driver.reason(driver.locks[command.lock])}
        case "downgrade":
            driver.locks[command.lock].downgrade()
        case "release":
            driver.locks[command.lock].release()
        case "work":
            threading.Thread(target=work, args=(command,), daemon=True).start()
        case "nest":
            with driver.claim(command), driver.claim(command.nested()):
                pass
        case "interrupt":
            return interrupt(command)
        case "close":
            driver.close(command)
        case "fork":
            return in_child(lambda: after_fork(command))
        case "get":
            item = driver.client.get(command.key)
            return {"value": item.text, "revision": item.mod_revision}
        case "put":
            return {"revision": driver.put(command)}
        case "txn":
            result = driver.txn(command)
            return {"revision": result.revision if result else 0}
        case "watch":
            if driver.watch:
                driver.watch.close()
            driver.watch = driver.client.watch(command.key)
        case "next":
            return {"values": [change.item.text for change in next(driver.watch).changes]}
        case "live":
            driver.live = driver.start_live(command)
        case "config":
            error = driver.live.follow_error
            return {"config": tree(driver.live.current), "follow_error": error and str(error)}
        case "end_live":
            driver.live.close()
        case _:
            raise ValueError(f"unknown op {command.op!r}")
    return {}


def main():
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    for line in sys.stdin:
        try:
            result = execute(Command(**json.loads(line)))
        except holdfast.HoldfastError as error:
            result = {"error": describe(error)}
        print(json.dumps(result), flush=True)


main()
