"""Tokens and TLS contexts that follow their files. While a file is unusable, its last contents stay in effect."""

import codecs
import re
import ssl
from contextlib import suppress
from pathlib import Path

from ._errors import SetupError

_TEXT_BYTES_MAX = 16 << 10


def first_entry(text: str, source: object) -> str:
    """Returns the first line that has a letter or a digit outside its comment, without that comment."""
    lines = (re.sub(r"(^|\s)#.*", "", line).strip() for line in re.split(r"[\r\n]", text))
    entry = next((line for line in lines if any(map(str.isalnum, line))), "")
    if not re.fullmatch(r"[!-~]+", entry):
        raise SetupError(f"{source}: expected a line of visible ASCII characters")
    return entry


def read_entry(path: Path) -> str:
    try:
        with path.open("rb") as file:
            data = file.read(_TEXT_BYTES_MAX + 1)
    except OSError as error:
        raise SetupError(f"{path}: {error.strerror}") from error
    if len(data) > _TEXT_BYTES_MAX:
        raise SetupError(f"{path}: the file is larger than {_TEXT_BYTES_MAX} bytes")
    return first_entry(_decode(data, path), path)


def _decode(data: bytes, path: Path) -> str:
    with suppress(UnicodeDecodeError):
        text = data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8")
        if "\0" not in text:
            return text.replace("\ufeff", "")
    raise SetupError(f"{path} is not UTF-8, or UTF-16 with a byte order mark; save the file as UTF-8")


class Token:
    """A bearer token, and the endpoints that may receive it."""

    def __init__(self, source: str | Path, endpoints: list[str]) -> None:
        self._value = read_entry(source) if isinstance(source, Path) else first_entry(source, "token")
        # A second read of a pipe could block.
        self.file = source if isinstance(source, Path) and source.is_file() else None
        self._endpoints = endpoints

    def for_endpoint(self, endpoint: str) -> str | None:
        if self.file:
            with suppress(SetupError):
                self._value = read_entry(self.file)
        return self._value if endpoint in self._endpoints else None


class Tls:
    """The trusted CAs and the client certificate."""

    def __init__(self, ca: Path | None, cert: Path | None, key: Path | None, *, is_used: bool) -> None:
        if key and not cert:
            raise SetupError(f"{key}: a key file needs a certificate file")
        self._ca, self.cert, self._key, self._is_used = ca, cert, key, is_used
        self._files = [path for path in (ca, cert, key) if path]
        try:
            self._contents = self._read()
            self._context, self._class = self._load(), ssl.SSLContext
        except OSError as error:
            raise SetupError(f"cannot load {', '.join(map(str, self._files))}: {error}") from error

    def context(self) -> ssl.SSLContext:
        """Returns the same object for as long as the files do not change."""
        with suppress(OSError, SetupError):
            # gevent replaces the class. asyncio rejects a context of the earlier one.
            if (contents := self._read()) != self._contents or self._class is not ssl.SSLContext:
                self._context, self._contents, self._class = self._load(), contents, ssl.SSLContext
        return self._context

    def _read(self) -> list[bytes]:
        if not all(path.is_file() for path in self._files):
            raise OSError("no such regular file")
        return [path.read_bytes() for path in self._files]

    def _load(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if self._ca:
            # PEM must be ASCII here, also in comments. An empty text would raise another type of error.
            pem = _decode(self._ca.read_bytes(), self._ca).encode("ascii", "ignore").decode()
            context.load_verify_locations(cadata="\n".join(pem.splitlines()) + "\n")
        elif self._is_used:
            context.load_default_certs()
        if self.cert:
            # Without a password, OpenSSL would prompt for that of an encrypted key.
            context.load_cert_chain(self.cert, self._key, password="")
        return context
