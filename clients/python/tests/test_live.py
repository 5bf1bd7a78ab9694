"""The live config on a real node."""

import asyncio
import subprocess
import sys

import pytest
from fake import DROP
from nodes import TIMEOUT, eventually

import holdfast


def status(http, prefix):
    return http.get("/namespaces/default/rollout", params={"prefix": prefix}).json()


def test_layers_are_merged_and_never_replaced_by_nothing(client, http):
    for key, value in {"l1/a": "1", "l1/b/c": "1", "l1/d": "1", "l1/e/f": "1", "l2/b": "2", "l2/e": "{}"}.items():
        client.put(key, value)
    with pytest.raises(holdfast.ConfigError, match="typo/"):
        client.config("l1", "typo")
    with client.config("l1", "l2/") as config:
        revision = client.put("l2/d/x", "2")
        eventually(lambda: config.current.revision == revision)
        eventually(lambda: [it["up_to_date"] for it in status(http, "l2/")["consumers"]] == [True])
        http.delete("/namespaces/default/prefix?prefix=l2/").raise_for_status()
        eventually(lambda: status(http, "l2/")["consumers"][0]["failed"])
        assert config.current == {"a": "1", "b": "2", "d/x": "2", "e/f": "1"}


def test_a_rejected_release_is_withdrawn_and_the_copy_stays_good(client, http, connect, fake, tmp_path):
    def release(port):
        client.put("live/port", port)
        http.post("/namespaces/default/releases", json={"prefixes": ["live/"]}).raise_for_status()
        http.post("/namespaces/default/rollout", json={"prefix": "live/", "pause_ms": 0}).raise_for_status()
        eventually(lambda: not status(http, "live/").get("rollout"))

    options = {"released": True, "cache": tmp_path / "copy", "on_change": lambda new: int(new["port"])}
    release("80")
    with client.config("live/", **options) as config:
        release("81")
        release("eighty")
        assert "ValueError" in status(http, "live/")["withdrawn_because"]
        assert (config["port"], config.current.release) == ("81", "v2")
    assert connect(fake(lambda _: DROP).url, deadline=0.2).config("live/", **options)["port"] == "81"


def test_an_async_callback_gets_each_config(node):
    async def follow():
        async with holdfast.AsyncClient(node) as client:
            seen = asyncio.Queue()
            config = await client.config("async/", allow_empty=True, on_change=seen.put)
            await client.put("async/a", "1")
            return [await seen.get(), await seen.get(), config.get("a")]

    assert asyncio.run(asyncio.wait_for(follow(), TIMEOUT)) == [{}, {"a": "1"}, "1"]


def roll_out(client, http, prefix, value):
    client.put(prefix + "mode", value)
    http.post("/namespaces/default/releases", json={"prefixes": [prefix]}).raise_for_status()
    http.post("/namespaces/default/rollout", json={"prefix": prefix, "pause_ms": 600_000}).raise_for_status()


def test_a_job_that_reads_once_withdraws_no_release(client, http):
    roll_out(client, http, "job/", "old")
    with client.config("job/", released=True, name="server"), client.config("job/", released=True, once=True) as first:
        roll_out(client, http, "job/", "new")
        for _ in range(4):
            with client.config("job/", released=True, once=True) as config:
                assert config["mode"] == "new"
        with pytest.raises(KeyError), client.config("job/", released=True, once=True) as config:
            _ = config["missing"]
        assert not any(it["failed"] for it in status(http, "job/")["consumers"])
        assert first["mode"] == "old"
        assert "rollout" in status(http, "job/")


def test_a_release_that_makes_the_program_unhealthy_is_withdrawn_and_never_saved(client, http, tmp_path, name):
    def health():
        copies.append((tmp_path / "copy").read_text())
        return config["mode"] == "good"

    copies = []
    prefix = f"{name}/"
    roll_out(client, http, prefix, "good")
    with client.config(prefix, released=True, cache=tmp_path / "copy", health=health, health_failures=2) as config:
        roll_out(client, http, prefix, "fatal")
        eventually(lambda: "unhealthy (2x)" in status(http, prefix).get("withdrawn_because", ""))
        eventually(lambda: config["mode"] == "good")
    assert copies == [copies[0]] * 3


def test_a_config_leaves_the_exit_of_the_program_alone(client, http, node):
    roll_out(client, http, "plain/", "good")
    program = (
        f"import holdfast, sys; exit = sys.exit; config = holdfast.Client({node!r}).config('plain', released=True);"
        "sys.exit(3 if sys.exit is exit else 4)"
    )
    assert subprocess.run([sys.executable, "-c", program], check=False, timeout=TIMEOUT).returncode == 3


@pytest.mark.parametrize("closed", ["config", "client"])
def test_a_close_during_an_exception_only_vacates_the_place(client, http, connect, node, closed):
    roll_out(client, http, f"{closed}/", "good")
    own = connect(node)
    config = own.config(closed, released=True)
    roll_out(client, http, f"{closed}/", "new")
    eventually(lambda: config["mode"] == "new")
    with pytest.raises(KeyError), {"config": config, "client": own}[closed]:
        config["missing"]
    eventually(lambda: "vacant" in status(http, f"{closed}/")["rollout"].get("waiting_for", ""))


def test_an_exit_in_the_callback_rejects_the_release(client, http):
    roll_out(client, http, "exits/", "good")
    with client.config("exits/", released=True, on_change=lambda new: new["mode"] == "good" or sys.exit(1)):
        roll_out(client, http, "exits/", "fatal")
        eventually(lambda: "SystemExit" in status(http, "exits/").get("withdrawn_because", ""))


async def await_a_cancelled_task():
    task = asyncio.create_task(asyncio.sleep(TIMEOUT))
    task.cancel()
    await task


def test_a_cancellation_in_a_blocking_callback_rejects_only_that_config(client, http):
    def on_change(new):
        if new["mode"] == "bad":
            asyncio.run(await_a_cancelled_task())

    client.put("cancels/mode", "good")
    with client.config("cancels/", on_change=on_change) as config:
        client.put("cancels/mode", "bad")
        eventually(lambda: any(it.get("failed") for it in status(http, "cancels/")["consumers"]))
        client.put("cancels/mode", "better")
        eventually(lambda: config["mode"] == "better")


@pytest.mark.parametrize("callback", ["on_change", "health"])
def test_a_cancellation_in_an_async_callback_withdraws_the_release(client, http, node, callback):
    prefix = f"cancels-{callback}/"

    async def follow():
        async def judge(new=None):
            if (new or config)["mode"] == "bad":
                await await_a_cancelled_task()

        async with holdfast.AsyncClient(node) as own:
            config = await own.config(prefix, released=True, health_failures=1, **{callback: judge})
            await asyncio.to_thread(roll_out, client, http, prefix, "bad")
            await asyncio.to_thread(
                eventually, lambda: "CancelledError" in status(http, prefix).get("withdrawn_because", "")
            )
            await asyncio.to_thread(eventually, lambda: config["mode"] == "good")

    roll_out(client, http, prefix, "good")
    asyncio.run(follow())
