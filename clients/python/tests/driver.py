"""The test driver of clients/DRIVER.md. With --async it uses AsyncClient, and otherwise Client on threads."""

import asyncio
import inspect
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import holdfast

IS_ASYNC = "--async" in sys.argv[1:]
CONNECT_OPTIONS = ("namespace", "ca_file", "server_name", "cert_file", "key_file", "token", "token_file")
KINDS = {
    holdfast.ProblemError: "problem",
    holdfast.UnreachableError: "unreachable",
    holdfast.OutcomeUnknownError: "unknown",
    holdfast.ProtocolError: "protocol",
    holdfast.InvalidRequestError: "invalid",
    holdfast.SetupError: "invalid",
    KeyError: "invalid",
    json.JSONDecodeError: "invalid",
}


def emit(**message):
    print(json.dumps(message | {"at_ns": time.time_ns()}), flush=True)


def describe(error):
    kind = next((kind for base, kind in KINDS.items() if isinstance(error, base)), "other")
    applied = getattr(error, "applied", "no" if kind == "invalid" else "unknown")
    code = {"code": error.code} if kind == "problem" else {}
    return {"kind": kind, "applied": applied, "message": str(error), **code}


async def call(method, *args, **kwargs):
    if inspect.iscoroutinefunction(method):
        return await method(*args, **kwargs)
    return await asyncio.to_thread(method, *args, **kwargs)


def seconds(command, *names):
    return {name: command[f"{name}_ms"] / 1000 for name in names if f"{name}_ms" in command}


def guard(command):
    return holdfast.Guard(command["guard"]["lock"], command["guard"]["token"]) if command.get("guard") else None


class Driver:
    def __init__(self):
        self.client = None
        self.handles = {}
        self.tasks = set()

    def spawn(self, coroutine):
        task = asyncio.create_task(coroutine)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def execute(self, line):
        command = {}
        try:
            command = json.loads(line)
            operation = getattr(self, f"op_{command['op']}", None)
            if not operation or (self.client is None) != (command["op"] == "connect"):
                raise holdfast.InvalidRequestError(f"unexpected op {command['op']!r}")
            result = await operation(command)
        except Exception as error:
            emit(id=command.get("id"), error=describe(error))
        else:
            emit(id=command.get("id"), ok=result or {})

    async def hold(self, command, handle):
        self.handles[command["handle"]] = await call(handle.acquire)
        self.spawn(self.report_loss(command["handle"], handle))
        return handle

    async def report_loss(self, name, handle):
        await call(handle.lost.wait)
        if handle.reason != "released":
            emit(event="lost", handle=name, reason=handle.reason)

    async def claim(self, command, request, *args, **kwargs):
        session = self.handles[command["session"]] if command.get("session") else None
        options = {"wait": 0, "session": session} | seconds(command, "wait", "ttl")
        lock = await self.hold(command, request(*args, **kwargs, **options))
        return {"token": lock.token, "tokens": lock.tokens, "claim": lock.claim_id, "session": lock.session_id}

    async def op_connect(self, command):
        options = {name: command[name] for name in CONNECT_OPTIONS if name in command}
        kind = holdfast.AsyncClient if IS_ASYNC else holdfast.Client
        self.client = kind(list(command["endpoints"]), **options, **seconds(command, "attempt_timeout", "deadline"))

    async def op_session(self, command):
        return {"session": (await self.hold(command, self.client.session(command["ttl_ms"] / 1000))).id}

    async def op_lock(self, command):
        name, mode = command["name"], command.get("mode", "exclusive")
        if mode == "semaphore":
            return await self.claim(command, self.client.semaphore, name, command["of"], permits=command["permits"])
        return await self.claim(command, self.client.lock, name, shared={"exclusive": False, "shared": True}[mode])

    async def op_lock_set(self, command):
        return await self.claim(command, self.client.lock_set, command["names"])

    async def op_campaign(self, command):
        return await self.claim(command, self.client.campaign, command["name"], command.get("value"))

    async def op_held(self, command):
        return {"held": self.handles[command["handle"]].held}

    async def op_release(self, command):
        handle = self.handles[command["handle"]]
        await call(getattr(handle, "release", None) or handle.close)

    async def op_leader(self, command):
        leader = await call(self.client.leader, command["name"])
        return {"leader": leader and {"token": leader.token, "value": (leader.value or b"").decode()}}

    async def op_get(self, command):
        item = await call(self.client.get, command["key"])
        return {"found": True, "value": item.text, "mod_revision": item.mod_revision} if item else {"found": False}

    async def op_put(self, command):
        conditions = {"if_revision": command.get("if_revision"), "guard": guard(command)}
        return {"mod_revision": await call(self.client.put, command["key"], command["value"], **conditions)}

    async def op_delete(self, command):
        await call(self.client.delete, command["key"], if_revision=command.get("if_revision"), guard=guard(command))

    async def op_txn(self, command):
        compare = [holdfast.Compare(key, "mod_revision", "=", n) for key, n in command.get("if_revisions", {}).items()]
        success = [holdfast.Put(key, value) for key, value in command.get("puts", {}).items()]
        success += [holdfast.Delete(key) for key in command.get("deletes", [])]
        result = await call(self.client.txn, compare=compare, success=success, guard=guard(command))
        return {"succeeded": result.succeeded, "revision": result.revision}

    async def op_watch(self, command):
        start = {"initial": command.get("initial", False), "from_revision": command.get("from_revision")}
        watch = self.handles[command["handle"]] = self.client.watch(command["prefix"], **start)
        self.spawn(self.report_events(command["handle"], watch))

    async def report_events(self, name, watch):
        try:
            while event := await (anext(watch, None) if IS_ASYNC else call(next, watch, None)):
                changes = [
                    {"op": change.op, "key": change.key}
                    | ({"value": change.item.text, "mod_revision": change.item.mod_revision} if change.item else {})
                    for change in event.changes
                ]
                kind, field = ("state", "items") if event.initial else ("change", "changes")
                emit(event=kind, handle=name, revision=event.revision, **{field: changes})
        except Exception as error:
            emit(event="watch_error", handle=name, error=describe(error))


async def main():
    # Every held lock, watch and blocking call occupies a thread.
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(4096))
    driver = Driver()
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        driver.spawn(driver.execute(line))
    os._exit(0)


if __name__ == "__main__":
    asyncio.run(main())
