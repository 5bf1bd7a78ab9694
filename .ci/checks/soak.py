"""Runs parts of the soak, and records the result of each as it ends."""

import os
import secrets
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from checks import ROOT
from checks.ecosystem import git, install_tools, prepare
from checks.nextest import Test, build_server, list_tests, run_tests
from checks.parts import RESULTS, Part, Record, by_urgency, load_parts, load_records, owners, save_record
from checks.processes import run_command
from checks.report import summarize

# The tests of a part, and their additional environment.
Batch = tuple[list[Test], dict[str, str]]
# Marks a commit whose checkout had further changes.
DIRTY = "+"


def commits_since(part: Part, record: Record | None) -> int | None:
    """Counts the commits that changed the part's paths since a result, if this clone has its commit."""
    if not record or not git("rev-list", "--ignore-missing", "-1", commit := record.commit.rstrip(DIRTY), "--"):
        return None
    return int(git("rev-list", "--count", f"{commit}..", "--", *part.paths))


def tested_commit(results: Path, root: Path = ROOT) -> str:
    """Returns the commit that is checked out, with a mark if any file but that of the results has changed."""
    changes = git("status", "--porcelain", "--", f":(exclude){results}", root=root)
    return git("rev-parse", "--short=8", "HEAD", root=root) + (DIRTY if changes else "")


def select(names: str) -> list[Part]:
    parts, records = {part.name: part for part in load_parts()}, load_records()
    if names not in ("", "all"):
        wanted = names.replace(",", " ").split()
        if unknown := [name for name in wanted if name not in parts]:
            raise SystemExit(f"there is no part {', '.join(unknown)}; the parts are {', '.join(parts)}")
        return [parts[name] for name in wanted]

    def is_due(part: Part) -> bool:
        record = records.get(part.name)
        return not (part.only_after_changes and record and record.result == "passed" and commits_since(part, record) == 0)

    return [part for part in by_urgency(parts.values(), records) if names == "all" or is_due(part)]


def prepare_part(part: Part) -> Batch:
    """Builds and downloads what a part uses."""
    parts = load_parts()
    tests = [test for test in list_tests("soak") if part.name in owners(str(test), parts)]
    install_tools(tests)
    build_server()
    for command in part.prepare:
        prepare(command)
    return tests, {"HOLDFAST_RELEASE_DIR": prepare(".ci/tools/get-release")} if part.with_release else {}


def run_part(part: Part, batch: Batch, seed: str) -> list[str]:
    """Returns the failures of a part."""
    env = {"HOLDFAST_SOAK": "1", "HOLDFAST_SEED": seed}
    failures = []
    tests, more = batch
    if tests:
        print(f"--- {len(tests)} tests")
        results = run_tests(tests, "soak", env | more, part.options)
        summarize(results)
        failures += results.failures()
    for command in part.commands:
        failures += run_command(command, env)
    return failures


def soak(parts: list[Part], minutes: float, results: Path = RESULTS, build: Callable[[Part], Batch] = prepare_part) -> bool:
    """Runs the parts whose estimates fit into the time. Returns whether some ran, and all of them passed."""
    end = time.monotonic() + 60 * minutes
    commit = tested_commit(RESULTS)
    done: dict[str, Record] = {}
    try:
        for part in parts:
            if end < (began := time.monotonic()) + 60 * part.minutes:
                continue
            seed = os.environ.get("HOLDFAST_SEED") or str(secrets.randbits(32))
            try:
                batch = build(part)
                print(f"=== {part.name}: built and installed in {time.monotonic() - began:.0f} s")
                if end < (began := time.monotonic()) + 60 * part.minutes:
                    continue
                print(f"=== to repeat this part: HOLDFAST_SEED={seed} make soak PARTS={part.name}")
                failures = run_part(part, batch, seed)
            except subprocess.SubprocessError as error:
                print(error)
                failures = ["a build or a download"]
            ended, seconds = time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime()), f"{time.monotonic() - began:.0f}"
            done[part.name] = Record(
                part.name, ended, commit, seed, seconds, "failed" if failures else "passed", "; ".join(failures) or "-"
            )
            save_record(done[part.name], results)
    finally:
        for record in done.values():
            print(f"=== {record.part} {record.result} after {record.seconds} s {record.failures}".removesuffix(" -"))
        if remaining := [part for part in parts if part.name not in done]:
            names, needed = ",".join(part.name for part in remaining), sum(part.minutes for part in remaining)
            print(f"=== not run, about {needed:g} min: make soak PARTS={names}")
    return bool(done) and all(record.result == "passed" for record in done.values())


def status() -> None:
    records = load_records()
    row = "{:15} {:>7}  {:9}  {:17}  {:9}  {:>13}  {}".format
    print(row("PART", "MINUTES", "RESULT", "ENDED", "COMMIT", "COMMITS SINCE", "FAILURES"))
    for part in by_urgency(load_parts(), records):
        if record := records.get(part.name):
            since = commits_since(part, record)
            print(
                row(
                    part.name,
                    part.minutes,
                    record.result,
                    record.ended,
                    record.commit,
                    "?" if since is None else since,
                    record.failures,
                )
            )
        else:
            print(row(part.name, part.minutes, "never run", *"----"))
