"""The live config on a real node."""

import asyncio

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
        http.post("/namespaces/default/rollout", json={"prefix": "live/"}).raise_for_status()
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
