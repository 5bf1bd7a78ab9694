"""Config and watches on a real node."""

import threading

import pytest
from nodes import TIMEOUT, eventually

import holdfast
from holdfast import Compare, Delete, Get, Put


@pytest.mark.parametrize("name", ["a b+c", "%2F%", "?x=1&y#z", "größe/🔒", "...", 'q"\\;'])
@pytest.mark.parametrize("value", [b"\x00\xff", "line\r\n\u2028".encode(), b""])
def test_any_key_and_value_survives(client, name, value):
    key = f"text/{len(value)}/{name}"
    revision = client.put(key, value)
    expected = holdfast.Item(key, value, revision, "application/octet-stream")
    with client.watch(key) as watch:
        assert [client.get(key)] == client.items(key) == [change.item for change in next(watch).changes] == [expected]


def test_compare_and_set(client):
    first = client.put("cas", "1", if_revision=0)
    second = client.put("cas", "2", if_revision=first)
    for stale in (0, first):
        with pytest.raises(holdfast.RevisionMismatchError):
            client.put("cas", "3", if_revision=stale)
        with pytest.raises(holdfast.RevisionMismatchError):
            client.delete("cas", if_revision=stale)
    assert client.get("cas", at_revision=first).text == "1"
    client.delete("cas", if_revision=second)
    assert client.get("cas", stale=True) is None


def test_a_given_idempotency_key_applies_a_write_once(client):
    assert client.put("once", "v", idempotency_key="clé") == client.put("once", "v", idempotency_key="clé")


def test_a_transaction_runs_one_branch(client):
    request = {
        "compare": [Compare("txn/a", "exists", "=", False)],
        "success": [Put("txn/a", b"\xff"), Delete("txn/b")],
        "failure": [Get("txn/a"), Get("txn/b")],
    }
    first, second = client.txn(**request), client.txn(**request)
    assert (bool(first), bool(second)) == (True, False)
    assert second.items == {
        "txn/a": holdfast.Item("txn/a", b"\xff", first.revision, "application/octet-stream"),
        "txn/b": None,
    }
    assert client.txn(compare=[Compare("txn/a", "value", "=", b"\xff")])


def test_a_list_and_an_initial_state_have_all_pages(client):
    keys = [f"pages/{number:04}" for number in range(1100)]
    for start in range(0, len(keys), 100):
        client.txn(success=[Put(key, "v") for key in keys[start : start + 100]])
    assert [item.key for item in client.items("pages/")] == keys
    assert [change.key for change in next(client.watch("pages/")).changes] == keys


def test_a_watch_survives_a_timeout_and_resumes_from_its_position(client):
    with client.watch("w/") as watch:
        assert next(watch).changes == ()
        with pytest.raises(TimeoutError):
            watch.next(0.01)
        first, second = client.put("w/1", "v"), client.put("w/2", "v")
        assert watch.next(TIMEOUT).revision == first
    assert list(watch) == []
    assert client.watch("w/", after=watch.position).next(TIMEOUT).revision == second
    assert client.watch("w/", from_revision=first).next(TIMEOUT).revision == first


def test_a_watch_of_one_key_and_the_messages_of_writes(secure, connect):
    client, http = connect(secure.url, ca_file=secure.ca, token_file=secure.token), secure.admin
    first = client.put("exact/longer", "v")
    client.put("exact", "v", message="größe & more")
    client.txn(success=[Put("exact", "w")], message="second")
    client.delete("exact", message="third")
    assert [change.key for change in client.watch(key="exact", from_revision=first).next(TIMEOUT).changes] == ["exact"]
    versions = http.get("/namespaces/default/history/exact").json()["versions"]
    assert [version["message"] for version in versions] == ["third", "second", "größe & more"]


def test_another_thread_can_close_a_watch(client):
    watch = client.watch("quiet/", initial=False)
    threading.Thread(target=lambda: eventually(lambda: watch.position) and watch.close()).start()
    assert list(watch) == []


def test_a_watch_from_a_compacted_revision_fails(client, http):
    first, *_ = (client.put("compacted", str(number)) for number in range(6))
    eventually(lambda: http.get(f"/namespaces/default/config/compacted?at_revision={first}").status_code == 410)
    with pytest.raises(holdfast.CompactedError):
        next(client.watch(from_revision=first))
