"""Parsing and resuming event streams, against a scripted server."""

import pytest
from fake import events, problem, script

import holdfast
from holdfast._sse import Frame, Parser


def item(key):
    return {"key": key, "value": "v", "mod_revision": 1, "content_type": "text/plain"}


def state(revision, key, *, more=False):
    return "state", None if more else f"a-{revision}", {"revision": revision, "items": [item(key)], "more": more}


def change(revision, *ops, history="a"):
    changes = [item(f"k{revision}") | {"op": op} for op in ops or ["put"]]
    return "change", f"{history}-{revision}", {"revision": revision, "changes": changes}


def keys(event):
    return [change.key for change in event.changes]


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_frames_do_not_depend_on_how_the_bytes_are_split(end):
    data = ": hi\n\nevent: e\nid:1\ndata: é\u2028\x0b\ndata: b\nretry: 1\n\ndata: c\n\n".replace("\n", end).encode()
    for cut in range(len(data)):
        parser = Parser()
        frames = parser.push(data[:cut]) + parser.push(data[cut:])
        assert frames == [Frame("e", "1", ["é\u2028\x0b", "b"]), Frame(data=["c"])]


def test_a_watch_resumes_without_duplicates_and_skips_what_it_does_not_know(fake, connect):
    server = fake(
        script(
            events(state(1, "partial", more=True)),
            events(("new", "a-1", {}), state(2, "x", more=True), state(2, "y"), change(3)),
            events(change(3), change(4, "new"), ("new", "a-5", {}), ("error", None, problem(503, "x", "no", True)[1])),
            events(change(6, "new", "delete")),
        )
    )
    watch = connect(server.url).watch("a b", "c+")
    assert [(e.initial, keys(e)) for e in (next(watch), next(watch), next(watch))] == [
        (True, ["x", "y"]),
        (False, ["k3"]),
        (False, ["k6"]),
    ]
    assert watch.position == "a-6"
    assert [request.headers["Last-Event-ID"] for request in server.requests] == [None, None, "a-3", "a-5"]
    assert server.requests[1].path.endswith("/watch?prefix=a+b&prefix=c%2B&initial=state")
    assert server.requests[2].path.endswith("/watch?prefix=a+b&prefix=c%2B")


@pytest.mark.parametrize(
    ("response", "kind"),
    [
        (events(change(2, history="b")), holdfast.HistoryChangedError),
        (events(("error", None, problem(410, "revision-compacted")[1])), holdfast.CompactedError),
        (problem(401, "unauthenticated"), holdfast.ProblemError),
        (events(("change", "a-3", {"revision": 2, "changes": []})), holdfast.ProtocolError),
        (events(state(2, "again")), holdfast.ProtocolError),
        ((200, b"<html>"), holdfast.ProtocolError),
    ],
)
def test_a_watch_that_cannot_continue_keeps_failing(fake, connect, response, kind):
    watch = connect(fake(script(events(state(1, "x")), response)).url).watch()
    assert next(watch).initial
    for _ in range(2):
        with pytest.raises(kind):
            next(watch)
    assert watch.position == "a-1"


def test_a_watch_waits_for_a_new_token_in_its_file(fake, connect, tmp_path):
    file = tmp_path / "token"
    file.write_text("old")

    def respond(request):
        if request.headers["Authorization"] == "Bearer new":
            return events(change(2))
        if len(server.requests) == 1:
            return events(state(1, "x"), ("error", None, problem(401, "unauthenticated")[1]))
        file.write_text("new")
        return problem(401, "unauthenticated")

    server = fake(respond)
    watch = connect(server.url, token_file=file).watch()
    assert [keys(next(watch)), keys(next(watch))] == [["x"], ["k2"]]
