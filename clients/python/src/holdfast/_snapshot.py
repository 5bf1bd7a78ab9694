"""The merged keys of several prefixes, and their copy on disk."""

import json
import os
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from ._values import Item
from ._wire import encode_value


def _parents(name: str) -> set[str]:
    return {name[:at] for at, character in enumerate(name) if character == "/"}


class ConfigSnapshot(Mapping[str, str]):
    """The values of one revision or release as text, by their keys without the prefix. It never changes.

    A key replaces what earlier prefixes have at, above or below its name. An empty map, `{}`, leaves the keys below it.
    """

    def __init__(self, prefixes: Sequence[str], revision: int, items: Iterable[Item], release: str | None) -> None:
        self.prefixes, self.revision, self.release, self._all = tuple(prefixes), revision, release, list(items)
        self._counts = {prefix: sum(item.key.startswith(prefix) for item in self._all) for prefix in prefixes}
        layers: dict[str, dict[str, Item]] = {prefix: {} for prefix in prefixes}
        for item in self._all:
            prefix = max(filter(item.key.startswith, prefixes), key=len)
            layers[prefix][item.key.removeprefix(prefix)] = item
        merged: dict[str, Item] = {}
        for prefix in prefixes:
            folders = {parent for name in merged for parent in _parents(name)}
            layer = {name: it for name, it in layers[prefix].items() if it.value != b"{}" or name not in folders}
            above = {parent for name in layer for parent in _parents(name)}
            merged = {n: it for n, it in merged.items() if n not in above and layer.keys().isdisjoint(_parents(n))}
            merged |= layer
        self._items = dict(sorted(merged.items()))

    def item(self, name: str) -> Item:
        """Returns a value as bytes, with its full key and its content type."""
        return self._items[name]

    def __getitem__(self, name: str) -> str:
        return self._items[name].text

    def __contains__(self, name: object) -> bool:
        return name in self._items

    def __iter__(self) -> Iterator[str]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)


def load(path: Path, source: str) -> ConfigSnapshot | None:
    """Reads a copy, if it is intact and of this source."""
    try:
        prefixes, revision, items, release = json.loads(path.read_bytes())[source]
        return ConfigSnapshot(prefixes, revision, map(Item.from_json, items), release)
    except (OSError, LookupError, TypeError, ValueError, AttributeError):
        return None


def save(path: Path, source: str, config: ConfigSnapshot) -> None:
    """Replaces the copy atomically. Only its owner can read it."""
    items = [vars(item) | {"value": None} | encode_value(item.value) for item in config._all]
    path.parent.mkdir(parents=True, exist_ok=True)
    descriptor, name = tempfile.mkstemp(prefix=path.name, dir=path.parent)
    try:
        with os.fdopen(descriptor, "w") as file:
            json.dump({source: [config.prefixes, config.revision, items, config.release]}, file)
            file.flush()
            os.fsync(descriptor)
        Path(name).replace(path)
    finally:
        Path(name).unlink(missing_ok=True)
