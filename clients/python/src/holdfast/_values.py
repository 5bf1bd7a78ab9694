"""The values that calls return."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal

from ._compat import Self
from ._wire import decode_value, integer


@dataclass(frozen=True)
class Guard:
    """Makes a write take effect only while a lock or election is held with this fencing token.

    One that a lock provides also names the cluster that granted it, even after it was copied or pickled.
    """

    name: str
    token: int
    kind: Literal["lock", "election"] = "lock"


def granted_by(guard: Guard, cluster: str) -> Guard:
    """Records the cluster of a guard. It is not a field, so that equality, `repr` and `asdict` leave it out."""
    object.__setattr__(guard, "_cluster", cluster)
    return guard


def cluster_of(guard: Guard) -> str | None:
    return getattr(guard, "_cluster", None)


@dataclass(frozen=True)
class Item:
    """One version of a config key."""

    key: str
    value: bytes
    mod_revision: int
    content_type: str

    @property
    def text(self) -> str:
        return self.value.decode()

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(fields["key"], decode_value(fields), integer(fields["mod_revision"]), fields["content_type"])


@dataclass(frozen=True)
class Change:
    """A change to a key. `item` is None unless `op` is "put"; "expire" means that the key's session ended."""

    op: Literal["put", "delete", "expire"]
    key: str
    item: Item | None


@dataclass(frozen=True)
class WatchEvent:
    """All matching changes of one revision; or, if `initial` is true, one put for every key that exists."""

    revision: int
    changes: tuple[Change, ...]
    initial: bool


@dataclass(frozen=True)
class Leader:
    """The leader of an election. `value` is None until it publishes one."""

    token: int
    value: bytes | None
