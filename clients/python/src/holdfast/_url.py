"""The URL of an endpoint or a proxy."""

import posixpath
import re
from dataclasses import dataclass, field
from urllib.parse import quote, unquote, urlsplit

_DEFAULT_PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True)
class Url:
    scheme: str
    host: str
    """In ASCII, and without the brackets of an IPv6 address."""
    port: int
    path: str
    """Without a slash at its end."""
    credentials: str | None = field(default=None, repr=False)
    """`user:password`"""

    @classmethod
    def parse(cls, text: str, default_scheme: str) -> "Url":
        """Raises ValueError unless the text is an HTTP or HTTPS URL with a host."""
        parts = urlsplit(text if "://" in text else f"{default_scheme}://{text}")
        host = (parts.hostname or "").encode("idna").decode()
        if parts.scheme not in _DEFAULT_PORTS or not re.fullmatch(r"[!-~]+", host) or not text.isprintable():
            raise ValueError("not an HTTP URL")
        port = _DEFAULT_PORTS[parts.scheme] if parts.port is None else parts.port
        has_dots = not {".", ".."}.isdisjoint(parts.path.split("/"))
        path = posixpath.normpath(parts.path) if has_dots else parts.path
        path = quote(path.rstrip("/"), safe="/%:@!$&'()*+,;=")
        credentials = None
        if parts.username or parts.password:
            credentials = f"{unquote(parts.username or '')}:{unquote(parts.password or '')}"
        return cls(parts.scheme, host, port, path, credentials)

    @property
    def host_and_port(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def authority(self) -> str:
        """The host, and the port unless it is the default."""
        return self.host_and_port.removesuffix(f":{_DEFAULT_PORTS[self.scheme]}")

    def __str__(self) -> str:
        return f"{self.scheme}://{self.authority}{self.path}"
