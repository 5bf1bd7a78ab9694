"""Adjusts generated requests, and drops expected failures. Loaded by schemathesis, see `schemathesis.toml`."""

import re

import schemathesis

NAMESPACE = re.compile("[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")

# Rules that depend on the state of the store, on several fields or on the syntax within a field.
RULES_BEYOND_THE_SCHEMA = (
    "the requested revision does not exist yet",
    "cannot be lowered",
    "prefix is only the scope of prune and unchanged_since",
    "appears more than once in this batch",
    "add all=true if that is intended",
    "it must be the next of an earlier response",
    "prune and unchanged_since require a prefix",
    "confirm it with all",
    "an ACL entry must be like",
    "give either a key or a prefix",
    "only start takes steps and pause_ms",
    "a step has either a percent from 1 to 100, or labels",
    "needs the id that the first step returned",
    "release names the new claim",
    "the schema is invalid",
    "from_revision and initial cannot be used together",
    "key and prefix cannot be used together",
    "node_id does not match this node's id",
    "must name the election in the request path",
)


def name_of(item):
    """What must be there once in a list: the lock of a set, the key of an operation."""
    parts = [item, *(part for part in item.values() if isinstance(part, dict))]
    return next((part[name] for part in parts for name in ("name", "key") if name in part), None)


def once(items):
    return list({name_of(item): item for item in items}.values())


@schemathesis.hook
def map_path_parameters(context, parameters):
    # A generated namespace does not exist, so the request would get no further than a 404. A malformed one stays.
    name = (parameters or {}).get("namespace")
    if "{namespace}/" in context.operation.path and isinstance(name, str) and NAMESPACE.fullmatch(name):
        return {**parameters, "namespace": "default"}
    return parameters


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
    if "Idempotency-Key" in headers:
        # Generated keys repeat, and a request with the key of another one is not executed.
        headers["Idempotency-Key"] = case.id
    if "If-Match" in headers:
        # One of the two conditions, not both.
        headers.pop("If-None-Match", None)
    # Cursors and ids of events come from earlier answers.
    headers.pop("Last-Event-ID", None)
    (case.query or {}).pop("cursor", None)


@schemathesis.hook
def filter_failure(context, failure, case, response):
    """Keeps a failure, unless it is documented behavior that a schema cannot express."""
    kind = type(failure).__name__
    if response.status_code == 431:
        return len(response.request.url) < 63 << 10
    if kind == "RejectedPositiveData":
        # The name in a guard is percent-encoded, so its pattern lacks the rules of names.
        is_guard = "Holdfast-Guard" in response.request.headers and "name is malformed" in response.text
        return not (is_guard or any(rule in response.text for rule in RULES_BEYOND_THE_SCHEMA))
    if kind == "UseAfterFree":
        # A watch from an earlier revision replays the deletion.
        return not (case.path.endswith("/events") and "from_revision" in (case.query or {}))
    if kind == "AcceptedNegativeData":
        # OpenAPI has no unsigned format, so these fields are int64.
        is_unsigned = "greater than maximum" in failure.message and str(1 << 63) in str(case.body)
        is_any_key = "any_key=true" in response.request.url and "key: " in failure.message
        return not (is_unsigned or is_any_key)
    # A value is bytes, but it is parsed if it was stored as JSON.
    return not (kind == "JsonSchemaError" and failure.schema == {"type": "string", "format": "binary"})
