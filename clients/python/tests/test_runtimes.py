"""Locks and live config in the usual ways to run Python, over TLS."""

import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest
from nodes import TIMEOUT, eventually

IS_LONG = "ALL_RUNTIMES" in os.environ
TIMES = ["4" if IS_LONG else "0", *["0"] * 7]
"""How long each job holds its lock, whose TTL is 3 s."""


@pytest.fixture
def start(secure, connect, tmp_path):
    client, key = connect(secure.url, ca_file=secure.ca, token_file=secure.token), f"runtime/{tmp_path.name}"
    client.put("runtime/key", key)
    client.put(key, "0")
    environment = os.environ | {
        "HOLDFAST_ENDPOINT": secure.url.replace("127.0.0.1", "localhost"),
        "HOLDFAST_CA_FILE": str(secure.ca),
        "HOLDFAST_TOKEN_FILE": str(secure.token),
        "PYTHONPATH": os.pathsep.join([str(Path(__file__).parent), *sys.path]),
        "HOME": str(tmp_path),
    }
    processes = []

    def start(*arguments, **options):
        processes.append(subprocess.Popen([sys.executable, *arguments], env=environment, cwd=tmp_path, **options))
        return processes[-1]

    try:
        yield start
        eventually(lambda: client.get(key).text == str(len(TIMES)))
        client.lock(key, wait=2).acquire()
    finally:
        for process in processes:
            process.terminate()
            try:
                process.wait(TIMEOUT)
            finally:
                process.kill()


POOLS = ["fork increment", "fork in_new_loop", "spawn increment", "forkserver increment"]
SERVERS = ["-k gevent --preload", "-k gevent", "-k sync", "-k sync --preload", "--threads 4 --preload"]


@pytest.mark.parametrize("pool", POOLS if IS_LONG else POOLS[:2])
def test_multiprocessing(start, pool):
    assert start("-m", "app", *pool.split(), *TIMES).wait(TIMEOUT) == 0


@pytest.mark.parametrize("flags", SERVERS if IS_LONG else SERVERS[:1])
def test_gunicorn(start, flags):
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(4) as threads:
        descriptor, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}"
        start("-m", "gunicorn", "-w2", f"-bfd://{descriptor}", *flags.split(), "app:wsgi", pass_fds=[descriptor])
        responses = threads.map(lambda seconds: httpx.get(f"{url}?{seconds}", timeout=TIMEOUT, trust_env=False), TIMES)
        assert {response.status_code for response in responses} == {200}


def test_celery(start, tmp_path):
    (tmp_path / "queue").mkdir()
    assert start("-c", f"import celery, app\nfor time in {TIMES}: app.task.delay(float(time))").wait(TIMEOUT) == 0
    start("-m", "celery", "-A", "app", "worker", "--pool=prefork", "-c2", "--without-mingle", "--without-gossip")


FORK_DURING_A_REQUEST = """
import os, signal, sys, threading, time, holdfast
client, held, entered = holdfast.Client(sys.argv[1]), threading.Lock(), threading.Event()

def like_an_import(*arguments, request=holdfast._http.Connection.request):
    with held:
        entered.set()
        time.sleep(0.2)
    return request(*arguments)

holdfast._http.Connection.request = like_an_import
threading.Thread(target=client.put, args=("fork/parent", "1")).start()
assert entered.wait(20)
if not (child := os.fork()):
    signal.alarm(10)
    os._exit(not client.put("fork/child", "1"))
sys.exit(os.waitpid(child, 0)[1])
"""


def test_a_child_inherits_no_lock_from_the_thread_of_the_client(node):
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    subprocess.run([sys.executable, "-c", FORK_DURING_A_REQUEST, node], env=environment, timeout=TIMEOUT, check=True)
