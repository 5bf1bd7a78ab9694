"""The parts of the soak, their last results, and the order in which they are due."""

import csv
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from checks import ROOT

RESULTS = ROOT / "tests/soak/results.tsv"


@dataclass
class Part:
    """An entry of tests/soak/parts.toml."""

    name: str
    minutes: float
    paths: list[str]
    tests: list[str] = field(default_factory=list)
    options: list[str] = field(default_factory=list)
    with_release: bool = False
    prepare: list[str] = field(default_factory=list)
    commands: list[str] = field(default_factory=list)
    only_after_changes: bool = False


class Record(NamedTuple):
    """A line of the results."""

    part: str
    ended: str
    commit: str
    seed: str
    seconds: str
    result: str
    failures: str


def load_parts() -> list[Part]:
    return [Part(name, **entry) for name, entry in tomllib.loads((ROOT / "tests/soak/parts.toml").read_text()).items()]


def owners(test: str, parts: Iterable[Part]) -> list[str]:
    """Returns the parts that list the longest prefix of a test's name."""
    matches = [(len(prefix), part.name) for part in parts for prefix in part.tests if test.startswith(prefix)]
    return [name for length, name in matches if length == max(matches)[0]]


def load_records(path: Path = RESULTS) -> dict[str, Record]:
    _, *rows = csv.reader(path.read_text().splitlines(), delimiter="\t")
    if wrong := [row for row in rows if row and len(row) != len(Record._fields)]:
        raise SystemExit(f"{path}: this line does not have {len(Record._fields)} fields: {' '.join(wrong[0])}")
    return {row[0]: Record(*row) for row in rows if row}


def save_record(record: Record, path: Path = RESULTS) -> None:
    records = load_records(path) | {record.part: record}
    partial = path.with_suffix(".partial")
    with partial.open("w") as file:
        csv.writer(file, delimiter="\t", lineterminator="\n").writerows([Record._fields, *sorted(records.values())])
    partial.replace(path)


def by_urgency(parts: Iterable[Part], records: Mapping[str, Record]) -> list[Part]:
    """Orders the failed parts first, then those that never ran, then the oldest passes."""

    def urgency(part: Part) -> tuple[bool, str]:
        record = records.get(part.name)
        return (record.result == "passed", record.ended) if record else (True, "")

    return sorted(parts, key=urgency)
