"""The parts of a transaction."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal

from ._compat import Self
from ._values import Item
from ._wire import encode_value, integer, media_type


@dataclass(frozen=True)
class Compare:
    """A condition on a key. The revisions and the version of a missing key are 0."""

    key: str
    target: Literal["mod_revision", "create_revision", "version", "value", "exists"]
    op: Literal["=", "!=", "<", ">"]
    value: int | bool | str | bytes

    def to_json(self) -> dict[str, Any]:
        operand = {"value": self.value} if isinstance(self.value, int) else encode_value(self.value)
        return {"key": self.key, "target": self.target, "op": self.op, **operand}


@dataclass(frozen=True)
class Put:
    """Writes a key. With the id of a `session`, the key is deleted when that session ends."""

    key: str
    value: str | bytes
    content_type: str | None = None
    session: str | None = None

    def to_json(self) -> dict[str, Any]:
        fields = {"key": self.key, "content_type": self.content_type or media_type(self.value), "session": self.session}
        return {"put": fields | encode_value(self.value)}


@dataclass(frozen=True)
class Delete:
    """Deletes a key, which need not exist."""

    key: str

    def to_json(self) -> dict[str, Any]:
        return {"delete": {"key": self.key}}


@dataclass(frozen=True)
class Get:
    """Reads a key as it was before the transaction."""

    key: str

    def to_json(self) -> dict[str, Any]:
        return {"get": {"key": self.key}}


@dataclass(frozen=True)
class TxnResult:
    """The result of a transaction, which is true if all conditions were. `items` has the result of each Get."""

    succeeded: bool
    revision: int
    items: Mapping[str, Item | None]

    def __bool__(self) -> bool:
        return self.succeeded

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        reads = [result["get"] for result in fields["results"] if "get" in result]
        items = {read["key"]: Item.from_json(read["item"]) if read.get("item") else None for read in reads}
        return cls(fields["succeeded"] is True, integer(fields["revision"]), items)
