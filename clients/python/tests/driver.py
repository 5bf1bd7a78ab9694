"""The test driver of clients/DRIVER.md."""

import json
import sys

import holdfast

client, locks, watch = holdfast.Client(), {}, None


def execute(op, lock=None, key=None, value=None, token=None, if_revision=None, ttl_ms=0, wait_ms=0):
    global watch
    match op:
        case "lock":
            locks[lock] = client.lock(lock, ttl=ttl_ms / 1000, wait=wait_ms / 1000).acquire()
            return {"token": locks[lock].token}
        case "held":
            return {"held": locks[lock].held}
        case "lost":
            locks[lock].lost.wait()
            return {"reason": locks[lock].reason.replace("session-ended", "revoked")}
        case "release":
            locks.pop(lock).release()
        case "get":
            item = client.get(key)
            return {"value": item.text, "revision": item.mod_revision}
        case "put":
            return {"revision": client.put(key, value, if_revision=if_revision, guard=holdfast.Guard(lock, token))}
        case "txn":
            compare = [holdfast.Compare(key, "mod_revision", "=", if_revision)]
            result = client.txn(compare=compare, success=[holdfast.Put(key, value)], guard=holdfast.Guard(lock, token))
            return {"revision": result.revision if result else 0}
        case "watch":
            if watch:
                watch.close()
            watch = client.watch(key)
        case "next":
            return {"values": [change.item.text for change in next(watch).changes]}
        case _:
            raise ValueError(f"unknown op {op!r}")
    return {}


for line in sys.stdin:
    try:
        result = execute(**json.loads(line))
    except holdfast.HoldfastError as error:
        result = {"error": {"code": getattr(error, "code", ""), "message": str(error)}}
    print(json.dumps(result), flush=True)
