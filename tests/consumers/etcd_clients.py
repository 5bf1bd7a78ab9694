"""Uses leases, locks and watches of two Python clients for etcd: aetcd (gRPC) and etcd3gw (JSON). Arguments: HOST PORT."""

import asyncio
import sys

import aetcd
import etcd3gw
import grpc


async def over_grpc(host, port):
    async with aetcd.Client(host, port) as client:
        watch = await client.watch_prefix(b"/grpc/")
        lease = await client.lease(60)
        await client.put(b"/grpc/\xff", b"one", lease=lease)
        assert await client.replace(b"/grpc/\xff", b"one", b"two")
        assert not await client.replace(b"/grpc/\xff", b"one", b"three")
        await client.put(b"/grpc/leased", b"", lease=lease)
        assert (await lease.refresh()).TTL == 60
        await lease.revoke()
        seen = []
        async for event in watch:
            seen.append((event.kind, event.kv.key, event.kv.value))
            if len(seen) == 4:
                break
        await watch.cancel()
        assert seen == [
            ("PUT", b"/grpc/\xff", b"one"),
            ("PUT", b"/grpc/\xff", b"two"),
            ("PUT", b"/grpc/leased", b""),
            ("DELETE", b"/grpc/leased", b""),
        ], seen
        other = client.lock(b"job")
        async with client.lock(b"job"):
            assert not await other.acquire(timeout=0)
        assert await other.acquire()


def over_json(host, port):
    client = etcd3gw.client(host, port)
    lease = client.lease(60)
    client.put("/json/a", "one", lease=lease)
    assert client.get("/json/a") == [b"one"]
    assert (lease.keys(), lease.refresh()) == ([b"/json/a"], 60)
    first = client.get("/json/a", metadata=True)[0][1]["mod_revision"]
    events, cancel = client.watch("/json/a", start_revision=first)
    lease.revoke()
    assert next(events)["kv"]["value"] == b"one"
    assert next(events)["type"] == "DELETE"
    cancel()
    held, other = client.lock("report"), client.lock("report")
    assert held.acquire()
    assert not other.acquire()
    assert held.release()
    assert other.acquire()


def with_several_addresses(host, port):
    """gRPC sends the whole list as the authority."""
    with grpc.insecure_channel(f"ipv4:{host}:{port},{host}:{port}") as channel:
        for _ in range(2):
            assert channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", timeout=60)


with_several_addresses(sys.argv[1], int(sys.argv[2]))
asyncio.run(asyncio.wait_for(over_grpc(sys.argv[1], int(sys.argv[2])), 60))
over_json(sys.argv[1], int(sys.argv[2]))
