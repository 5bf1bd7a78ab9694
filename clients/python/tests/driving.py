"""The parts of clients/DRIVER.md that are the same for the blocking and the async driver."""

import json
import math
import os
import random
import time
import traceback
from dataclasses import dataclass, replace
from pathlib import Path

import holdfast

STEP = 0.02
SHORT_WORK = 0.001
"""The time that a block of the command `interrupt` works."""


@dataclass
class Command:
    op: str
    lock: str | None = None
    inner: str | None = None
    session: str | None = None
    also: list[str] | None = None
    shared: bool = False
    forever: bool = False
    ttl_ms: int = 0
    wait_ms: int = 0
    min_hold_ms: int = 0
    max_hold_ms: int = 0
    lock_delay_ms: int = 0
    cancel_ms: int = 0
    worker: str = ""
    rounds: int = 0
    work_ms: int = 0
    cleanup_ms: int = 0
    keep_sessions: bool = False
    key: str = ""
    value: str = ""
    token: int = 0
    from_handle: bool = False
    if_revision: int | None = None
    seed: int = 0
    prefixes: list[str] | None = None
    release: str | None = None
    cache: str | None = None
    reject: str | None = None
    health_file: str | None = None

    def record(self, event, token=0, at=None, **fields):
        """Appends an event of this command's worker to the journal."""
        at_us = int((at or time.time()) * 1e6)
        entry = {"worker": self.worker, "lock": self.lock, "event": event, "token": token, "at_us": at_us, **fields}
        journal = os.open(os.environ["DRIVER_JOURNAL"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
        os.write(journal, json.dumps(entry).encode() + b"\n")
        os.close(journal)

    def nested(self):
        return replace(self, lock=self.inner or self.lock)

    def on_lock(self, suffix):
        return replace(self, lock=f"{self.lock}/{suffix}")

    def interruptions(self, usual):
        """Yields the command of each round, and the delay of its interruption. `usual` is the time of a round."""
        moments = random.Random(self.seed)
        for number in range(self.rounds):
            yield self.on_lock(number % 10), moments.uniform(1e-6, 1.2 * usual)

    def steps(self, lock):
        """Yields the pauses between the steps of a block. Raises LockLostError if a check fails."""
        ends_at = time.monotonic() + self.work_ms / 1000
        while True:
            at = time.time()
            lock.check()
            self.record("step", lock.token, at)
            if (left := ends_at - time.monotonic()) <= 0:
                return
            yield min(STEP, left)


class Driver:
    """With an AsyncClient, `put`, `txn`, `start_live` and `close` return awaitables."""

    def __init__(self, client):
        self.client = client
        self.sessions = {}
        self.locks = {}
        self.watch = None
        self.live = None

    def session(self, command):
        return self.client.session(command.ttl_ms / 1000, lock_delay=command.lock_delay_ms / 1000)

    def claim(self, command):
        options = {"wait": math.inf if command.forever else command.wait_ms / 1000}
        if command.min_hold_ms:
            options["min_hold"] = command.min_hold_ms / 1000
        if command.session:
            options["session"] = self.sessions[command.session]
        elif command.ttl_ms:
            options["ttl"] = command.ttl_ms / 1000
        if command.max_hold_ms:
            options["max_hold"] = command.max_hold_ms / 1000
        if not command.also:
            return self.client.lock(command.lock, shared=command.shared, **options)
        names = [command.lock, *command.also]
        if command.shared:
            return self.client.lock_set([], shared=names, **options)
        return self.client.lock_set(names, **options)

    def start_live(self, command):
        def judge(config):
            if command.reject and command.reject in json.dumps(tree(config)):
                raise ValueError(f"the config contains {command.reject}")

        options = {"released": command.release is not None, "on_change": judge}
        if command.cache:
            options["cache"] = command.cache
        if command.health_file:
            options["health"] = Path(command.health_file).exists
        return self.client.config(*command.prefixes or [command.release], **options)

    def holding(self):
        return {"locks": sorted(name for name, lock in self.locks.items() if lock.held)}

    def reason(self, lock):
        if lock.reason == "session-ended":
            was_closed = any(it.id == lock.session_id and it.reason == "released" for it in self.sessions.values())
            return "closed" if was_closed else "revoked"
        return lock.reason if lock.reason in ("deadline", "revoked") else "closed"

    def guard(self, command):
        if command.from_handle:
            return self.locks[command.lock].guard
        return holdfast.Guard(command.lock, command.token) if command.lock else None

    def put(self, command):
        return self.client.put(command.key, command.value, if_revision=command.if_revision, guard=self.guard(command))

    def txn(self, command):
        compare = [holdfast.Compare(command.key, "mod_revision", "=", command.if_revision or 0)]
        success = [holdfast.Put(command.key, command.value)]
        return self.client.txn(compare=compare, success=success, guard=self.guard(command))

    def close(self, command):
        # Version 0.2 lacks the option.
        return self.client.close(keep_sessions=True) if command.keep_sessions else self.client.close()


def tree(config):
    """Returns a snapshot, which is flat, as nested maps."""
    root = {}
    for name in config:
        *parents, leaf = name.split("/")
        branch = root
        for parent in parents:
            branch = branch.setdefault(parent, {})
        is_json = "json" in config.item(name).content_type or config[name] == "{}"
        branch[leaf] = json.loads(config[name]) if is_json else config[name]
    return root


def describe(error):
    return {"code": getattr(error, "code", ""), "message": str(error)}


def in_child(function):
    """Returns the result that a function has in a forked process."""
    reader, writer = os.pipe()
    if not (child := os.fork()):
        try:
            os.write(writer, json.dumps(function()).encode())
        except Exception as error:
            traceback.print_exc()
            os.write(writer, json.dumps({"error": describe(error)}).encode())
        finally:
            os._exit(0)
    os.close(writer)
    with os.fdopen(reader) as pipe:
        result = pipe.read()
    os.waitpid(child, 0)
    return json.loads(result)
