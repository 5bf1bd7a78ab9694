"""The headers that make a write conditional and safe to retry."""

import secrets
from typing import Any
from urllib.parse import quote

from ._values import Guard, cluster_of
from ._wire import Call, header


def write(
    method: str,
    target: str,
    body: bytes | dict[str, Any] | None = None,
    content_type: str | None = None,
    *,
    if_revision: int | None = None,
    guard: Guard | None = None,
    idempotency_key: str | None = None,
) -> Call:
    headers = {"Idempotency-Key": secrets.token_hex(16) if idempotency_key is None else idempotency_key}
    if content_type is not None:
        headers["Content-Type"] = content_type
    if if_revision == 0:
        headers["If-None-Match"] = "*"
    elif if_revision is not None:
        headers["If-Match"] = f'"{if_revision:d}"'
    if guard is not None:
        subject = quote(header(f"{guard.kind}={guard.name};")[:-1], safe="/:=")
        headers["Holdfast-Guard"] = f"{subject}; token={guard.token:d}"
        if cluster := cluster_of(guard):
            headers["Guard-Cluster"] = cluster
    return Call(method, target, "key", {name: header(value) for name, value in headers.items()}, body)
