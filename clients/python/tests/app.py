"""A program that makes and uses its clients at import time, for the servers and pools of test_runtimes.py."""

import asyncio
import multiprocessing
import os
import sys
import time

import holdfast

client, async_client = holdfast.Client(), holdfast.AsyncClient()
config = client.config("runtime/")
KEY = config["key"]


def increment(seconds):
    assert asyncio._get_running_loop() is None
    with client.lock(KEY, ttl=3) as lock:
        count = int(client.get(KEY).text)
        time.sleep(seconds)
        revision = client.put(KEY, str(count + 1), guard=lock.guard)
    assert lock.lost.wait()
    while config.current.revision < revision:
        time.sleep(0.01)


async def increment_async(seconds):
    async with async_client.lock(KEY, ttl=3) as lock:
        count = int((await async_client.get(KEY)).text)
        await asyncio.sleep(seconds)
        await async_client.put(KEY, str(count + 1), guard=lock.guard)


def in_new_loop(seconds):
    asyncio.run(increment_async(seconds))


def wsgi(environ, start_response):
    increment(float(environ["QUERY_STRING"]))
    start_response("200 OK", [])
    return [b""]


if "celery" in sys.modules:
    celery = sys.modules["celery"].Celery(broker="filesystem://")
    celery.conf.broker_transport_options = dict.fromkeys(["data_folder_in", "data_folder_out"], "queue")
    celery.conf.broker_transport_options["polling_interval"] = 0.05
    task = celery.task(increment)

if __name__ == "__main__":
    method, function, *times = sys.argv[1:]
    asyncio.run(async_client.get(KEY))
    with client.lock(f"{KEY}/parent") as held:
        if not (child := os.fork()):
            held.release()
            client.close()
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0
        with multiprocessing.get_context(method).Pool(2) as pool:
            pool.map(globals()[function], map(float, times), 1)
        client.put("parent", "still held", guard=held.guard)
