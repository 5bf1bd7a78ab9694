"""What no client does, though the description allows it. Loaded by schemathesis, see `schemathesis.toml`."""

import schemathesis


def name_of(item):
    """What must be there once in a list: the lock of a set, the key of an operation."""
    parts = [item, *(part for part in item.values() if isinstance(part, dict))]
    return next((part[name] for part in parts for name in ("name", "key") if name in part), None)


def once(items):
    return list({name_of(item): item for item in items}.values())


@schemathesis.hook
def before_call(context, case, kwargs):
    # A request that is wrong on purpose stays as it is.
    if case.meta is None or case.meta.generation.mode != schemathesis.GenerationMode.POSITIVE:
        return
    if isinstance(case.body, dict):
        if isinstance(case.body.get("wait_ms"), (int, float)):
            # Nobody here lets go of a lock that is waited for.
            case.body["wait_ms"] = min(case.body["wait_ms"], 1_000)
        for name in ("locks", "success", "failure"):
            if isinstance(case.body.get(name), list):
                case.body[name] = once(case.body[name])
    headers = case.headers or {}
    # An empty header says nothing that a pattern could allow.
    for name in [name for name, value in headers.items() if value == ""]:
        headers.pop(name)
    if "If-Match" in headers:
        # One of the two conditions, not both.
        headers.pop("If-None-Match", None)
    # Cursors and ids of events come from earlier answers.
    headers.pop("Last-Event-ID", None)
    (case.query or {}).pop("cursor", None)
