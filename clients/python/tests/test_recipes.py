"""The programs and commands of docs/guides/python-recipes.md, as written."""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

import httpx
import pytest
from nodes import TIMEOUT, eventually, free_ports
from test_locks import view

GUIDE = Path(__file__).parents[3] / "docs/guides/python-recipes.md"
CELERY_CONFIG = """
broker_url = "filesystem://"
broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "queue", "polling_interval": 0.05}
worker_enable_remote_control = False

# This transport can read a message before it is written, which ends the worker.
import fcntl
from kombu.transport.filesystem import Channel

def exclusive(method):
    def call(*args, **kwargs):
        with open("queue.lock", "w") as file:
            fcntl.lockf(file, fcntl.LOCK_EX)
            return method(*args, **kwargs)
    return call

Channel._put = exclusive(Channel._put)
Channel._get = exclusive(Channel._get)
"""


@pytest.fixture
def output(tmp_path):
    return tmp_path / "output"


@pytest.fixture
def start(node, tmp_path, output):
    environment = os.environ | {
        "HOLDFAST_ENDPOINT": node,
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "PYTHONPATH": os.pathsep.join(sys.path),
    }
    processes = []

    def start(command, **variables):
        with output.open("a") as file:
            options = {"cwd": tmp_path, "stdout": file, "stderr": file, "start_new_session": True}
            processes.append(subprocess.Popen(command, env=environment | variables, **options))
        return processes[-1]

    yield start
    for process in processes:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
    print(output.read_text())


def save(title, directory):
    """Saves the program of a section, and returns its command."""
    section = GUIDE.read_text().partition(f"\n## {title}\n")[2]
    pattern = r"as `(\w+\.py)`.*?```python\n(.*?)```.*?```sh\n(.*?)```"
    name, program, command = re.search(pattern, section, re.S).groups()
    (directory / name).write_text(program)
    return command.split()


def test_fastapi(start, tmp_path, client, http, threads):
    port = free_ports()
    start(save("FastAPI", tmp_path), UVICORN_PORT=str(port))
    with httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=TIMEOUT, trust_env=False) as shop:

        def is_up():
            with suppress(httpx.ConnectError):
                return shop.get("/openapi.json")

        eventually(is_up)
        with client.lock("account-7"):
            responses = threads.map(shop.post, ["/accounts/7/deposits?amount=1"] * 30)
            eventually(lambda: len(view(http, "account-7")["queue"]) == 8)
        assert sorted(it.raise_for_status().json()["balance"] for it in responses) == list(range(1, 31))


def test_celery(start, tmp_path, output, client):
    (tmp_path / "queue").mkdir()
    (tmp_path / "celeryconfig.py").write_text(CELERY_CONFIG)
    command = save("Celery", tmp_path)
    producer = start(["python", "-c", "import tasks\nfor _ in range(3): tasks.number_invoice.delay(7)"])
    assert producer.wait(TIMEOUT) == 0
    with client.lock("customer-7"):
        start([*command, "--loglevel=info"])
        eventually(lambda: "LockHeldError" in output.read_text())
        assert client.get("invoices/7") is None
    eventually(lambda: output.read_text().count("succeeded in") == 3)
    assert client.get("invoices/7").text == "3"


def test_apscheduler(start, tmp_path, output, client):
    command = save("APScheduler", tmp_path)
    start(command)
    start(command)
    eventually(lambda: "another replica" in output.read_text() and len(client.items("reports/")) >= 2)
    times = sorted(float(item.text) for item in client.items("reports/"))
    assert all(later - earlier > 1 for earlier, later in pairwise(times))
