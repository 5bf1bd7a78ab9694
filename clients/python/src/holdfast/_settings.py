"""Settings from arguments, environment variables and the volume that a Kubernetes pod mounts."""

import os
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, TypedDict

from ._credentials import Tls, Token, read_entry
from ._errors import SetupError
from ._url import Url

POD_DIR = Path("/var/run/secrets/holdfast.dev")

_VARIABLES = {
    "namespace": "HOLDFAST_NAMESPACE",
    "token": "HOLDFAST_TOKEN",
    "token_file": "HOLDFAST_TOKEN_FILE",
    "ca_file": "HOLDFAST_CA_FILE",
    "cert_file": "HOLDFAST_CERT_FILE",
    "key_file": "HOLDFAST_KEY_FILE",
    "server_name": "HOLDFAST_TLS_SERVER_NAME",
}


class ClientOptions(TypedDict, total=False):
    """The keyword arguments of a client. Times are in seconds."""

    namespace: str
    token: str
    token_file: str | os.PathLike[str]
    ca_file: str | os.PathLike[str]
    cert_file: str | os.PathLike[str]
    key_file: str | os.PathLike[str]
    server_name: str
    attempt_timeout: float
    deadline: float


class Route:
    """An endpoint, and the HTTP proxy through which it is reached."""

    def __init__(self, endpoint: str, proxy: Url | None = None) -> None:
        self.endpoint = endpoint
        self.url = Url.parse(endpoint, "http")
        self.proxy = proxy

    def __str__(self) -> str:
        return f"{self.endpoint} through {self.proxy.authority}" if self.proxy else self.endpoint


class Settings:
    """Checked settings. The HOLDFAST_* variables and the pod directory count only if `endpoints` is None."""

    def __init__(self, endpoints: str | Sequence[str] | None, options: ClientOptions) -> None:
        if unknown := options.keys() - ClientOptions.__optional_keys__:
            raise TypeError(f"unknown options: {', '.join(sorted(unknown))}")
        given: dict[str, Any] = {name: value for name, value in options.items() if value is not None}
        pod, pod_endpoint = None, None
        if endpoints is None:
            given, (pod, pod_endpoint) = _with_environment(given), _find_pod()
            endpoints = os.environ.get("HOLDFAST_ENDPOINT") or pod_endpoint or []
        if pod and "namespace" not in given and (pod / "namespace").exists():
            given["namespace"] = read_entry(pod / "namespace")
        if pod and (pod / "ca.crt").exists():
            given.setdefault("ca_file", pod / "ca.crt")
        # Absolute, because the process may change its working directory.
        ca, cert, key, token_file = (
            Path(given[name]).absolute() if name in given else None
            for name in ("ca_file", "cert_file", "key_file", "token_file")
        )

        self.namespace: str = given.get("namespace", "default")
        self.server_name: str | None = given.get("server_name")
        self.attempt_timeout: float = given.get("attempt_timeout", 5.0)
        self.deadline: float = given.get("deadline", 30.0)
        if not (self.attempt_timeout > 0 and self.deadline > 0):
            raise SetupError("attempt_timeout and deadline must be positive")
        has_pod_token = pod is not None and (pod / "token").exists()
        has_token = token_file or "token" in given or has_pod_token
        scheme = "https" if has_token or ca or cert or self.server_name else "http"
        texts = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        self.endpoints = [_parse_endpoint(text.strip(), scheme) for text in texts]
        if not self.endpoints:
            raise SetupError(f"no endpoint: pass one, set HOLDFAST_ENDPOINT, or mount the volume at {POD_DIR}")
        secure = [endpoint for endpoint in self.endpoints if endpoint.startswith("https:")]
        self.tls = Tls(ca, cert, key, is_used=bool(secure))
        self.routes = [Route(endpoint) for endpoint in self.endpoints]
        if proxy := _proxy():
            self.routes += [Route(endpoint, proxy) for endpoint in secure if not _is_exempt(endpoint)]

        self.token: Token | None = None
        if token_file:
            is_pods = token_file.resolve() == ((pod or POD_DIR) / "token").resolve()
            self.token = Token(token_file, secure if is_pods else self.endpoints)
        elif "token" in given:
            self.token = Token(given["token"], self.endpoints)
        elif pod and pod_endpoint and has_pod_token and not cert:
            self.token = Token(pod / "token", [pod_endpoint])

    @property
    def credential_can_change(self) -> bool:
        return bool(self.token.file if self.token else self.tls.cert)


def _with_environment(given: dict[str, Any]) -> dict[str, Any]:
    found = {name: value for name, variable in _VARIABLES.items() if (value := os.environ.get(variable))}
    if "token" in given:
        found.pop("token_file", None)
    return found | given


def _proxy() -> Url | None:
    """Other programs share the variable, so a value that is not an HTTP proxy is no error."""
    text = os.environ.get("HTTPS_PROXY") or os.environ.get("https_proxy") or ""
    try:
        url = Url.parse(text, "http")
    except ValueError:
        return None
    return url if url.scheme == "http" else None


def _is_exempt(endpoint: str) -> bool:
    text = os.environ.get("NO_PROXY") or os.environ.get("no_proxy") or ""
    entries = filter(None, map(str.strip, text.lower().split(",")))
    return any(entry == "*" or Url.parse(endpoint, "https").host.endswith(entry) for entry in entries)


def _find_pod() -> tuple[Path | None, str | None]:
    named = os.environ.get("HOLDFAST_POD_DIR")
    if not named and not (POD_DIR / "endpoint").exists():
        return None, None
    pod = Path(named or POD_DIR).absolute()
    endpoint = _parse_endpoint(read_entry(pod / "endpoint"), "https")
    if not endpoint.startswith("https:"):
        raise SetupError(f"{pod / 'endpoint'}: expected https://host:port")
    return pod, endpoint


def _parse_endpoint(text: str, scheme: str) -> str:
    if "@" in text:
        raise SetupError("an endpoint cannot contain a user name or password")
    if not set("?# ") & set(text):
        with suppress(ValueError):
            return str(Url.parse(text, scheme))
    raise SetupError(f"invalid endpoint {text!r}: expected [http:// or https://]host:port, with an optional path")


def client_name() -> str:
    """Returns the default name of this program's sessions, claims and consumers."""
    path = Path(sys.argv[0] if sys.argv and sys.argv[0] not in ("", "-", "-c") else "python")
    program = path.parent.name if path.name == "__main__.py" else path.name
    name = os.environ.get("HOLDFAST_CLIENT_NAME") or f"{socket.gethostname()}:{program}"
    return "".join(filter(str.isprintable, name)).encode()[:250].decode(errors="ignore")
