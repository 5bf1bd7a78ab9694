"""A scripted HTTP server, for the responses and faults that a real node does not produce on demand."""

import json
import threading
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

DROP = "close the connection without a response"
FREEZE = "never respond"


@dataclass
class Request:
    method: str
    path: str
    headers: Message
    body: bytes


def problem(status, code, applied="no", retryable=False, **fields):
    return status, {"status": status, "code": code, "applied": applied, "retryable": retryable, "detail": "", **fields}


def foreign(status):
    """Returns a response that is not from a node."""
    return status, b"<html>", {"Cluster-Id": None, "ETag": '"1"'}


def script(*responses):
    """Returns these responses in turn, and then repeats the last one."""
    remaining = iter(responses)
    return lambda _: next(remaining, responses[-1])


def events(*frames):
    """Returns a stream of (event, id, data), which then ends."""
    lines = (
        f"event: {kind}\n" + (f"id: {at}\n" if at else "") + f"data: {json.dumps(data)}\n\n"
        for kind, at, data in frames
    )
    return 200, "".join(lines).encode(), {"Content-Type": "text/event-stream"}


class Fake(ThreadingHTTPServer):
    """`respond` maps a request to DROP, FREEZE or (status, body) with optional headers."""

    request_queue_size = 128

    def __init__(self, respond):
        super().__init__(("127.0.0.1", 0), Handler)
        self.respond, self.requests, self.stopped = respond, [], threading.Event()
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=(0.005,), daemon=True).start()

    def stop(self):
        self.stopped.set()
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    def serve(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        request = Request(self.command, self.path, self.headers, body)
        self.server.requests.append(request)
        response = self.server.respond(request)
        if response is FREEZE:
            self.server.stopped.wait()
        elif response is not DROP:
            status, body, headers = (*response, {})[:3]
            data = body if isinstance(body, bytes) else json.dumps(body).encode()
            self.send_response(status)
            for name, value in {"Cluster-Id": "fake", **headers, "Content-Length": len(data)}.items():
                if value is not None:
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(data)

    do_GET = do_PUT = do_POST = do_DELETE = serve  # noqa: N815

    def log_message(self, *_):
        pass
