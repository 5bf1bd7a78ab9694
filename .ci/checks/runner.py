"""Runs Rust tests under deadlines.

The tests of a binary share one process, for their clusters, ports and CPU permits. So when one exceeds its deadline, the whole
process is ended, and the tests that have no result yet run in a new one.
"""

import contextlib
import functools
import json
import os
import re
import subprocess
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from checks import ROOT
from checks.processes import Supervised

BUILD = ["--workspace", "--locked", "--bins", "--examples", "--tests"]
BUILD_SECONDS = 45 * 60
# More threads than cores: most black-box tests wait, for timers or for their share of the CPUs (tests/src/harness/cpu.rs).
ARGUMENTS = ["-Zunstable-options", "--format=json", "--test-threads=12", "--exact"]
# libtest writes JSON only as an unstable option.
ENVIRONMENT = {"RUSTC_BOOTSTRAP": "1", "HOLDFAST_REPORT_CPU": "1"}
TAKES_SHARE = re.compile(r"^async fn (\w+)(?:(?!^}).)*?cpu::(all|half)", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Binary:
    target: str
    path: str
    package: Path

    def tests(self) -> list["Test"]:
        listed = subprocess.check_output([self.path, "--list", "--format=terse"], text=True, timeout=60)
        return [Test(self, line.removesuffix(": test")) for line in listed.splitlines()]


@dataclass(frozen=True)
class Test:
    binary: Binary
    name: str

    def __str__(self) -> str:
        """The name that the tables and reports use."""
        return self.name if self.binary.target == "blackbox" else f"unit/{self.binary.target}::{self.name}"


@functools.cache
def large_shares() -> dict[str, str]:
    """Returns "all" or "half" for the names of the test functions that take so much of the CPUs."""
    sources = (file.read_text() for file in ROOT.glob("tests/tests/blackbox/**/*.rs"))
    return dict(found for source in sources for found in TAKES_SHARE.findall(source))


def share_of(test: Test) -> str:
    return large_shares().get(test.name.rpartition("::")[2], "")


@dataclass
class Result:
    outcome: str = "not run"
    # Without the time in which it waited for other tests.
    seconds: float = 0
    # Its share of the CPUs. Without permits, that of one test thread.
    share: float = 1 / 12
    is_queued: bool = False


def build_tests() -> list[Test]:
    """Builds the workspace, and returns all its tests."""
    command = [str(ROOT / ".ci/build"), *BUILD, "--message-format=json-render-diagnostics"]
    messages = map(json.loads, subprocess.check_output(command, cwd=ROOT, timeout=BUILD_SECONDS).splitlines())
    binaries = [
        Binary(message["target"]["name"], message["executable"], Path(message["manifest_path"]).parent)
        for message in messages
        if message.get("executable") and message["profile"]["test"]
    ]
    binaries.sort(key=lambda binary: (binary.target == "blackbox", binary.package, binary.target))
    return [test for binary in binaries for test in binary.tests()]


@dataclass
class Run:
    """Tests that end at `deadline` on the monotonic clock, and of which each may take `test_seconds`."""

    deadline: float
    test_seconds: float
    env: Mapping[str, str] = field(default_factory=dict)
    results: dict[Test, Result] = field(default_factory=dict)
    # Failures that belong to no test.
    errors: list[str] = field(default_factory=list)
    # Tests that need root skip themselves for other users.
    skipped: int = 0

    def failures(self) -> list[str]:
        ended = {test: result.outcome for test, result in self.results.items() if result.outcome != "not run"}
        failed = [f"{test} ({outcome})" for test, outcome in ended.items() if outcome != "ok"]
        if not_run := len(self.results) - len(ended):
            failed.append(f"{not_run} tests did not run")
        if self.skipped and ("CI" in os.environ or "HOLDFAST_SOAK" in self.env):
            failed.append(f"{self.skipped} tests were skipped")
        return failed + self.errors

    def run(self, tests: Iterable[Test]) -> None:
        """Runs one binary after another, so that those which measure time have the machine for themselves."""
        self.results |= {test: Result() for test in tests}
        # A test that waits for a large share holds up all behind it, so those with the same share run together.
        for binary, share in dict.fromkeys((test.binary, share_of(test)) for test in self.results):
            while time.monotonic() < self.deadline and self.run_binary(binary, share):
                pass

    def run_binary(self, binary: Binary, share: str) -> bool:
        """Runs the tests that have no result. Returns whether a deadline interrupted them."""
        left = (test for test, result in self.results.items() if result.outcome == "not run")
        names = [test.name for test in left if test.binary == binary and share_of(test) == share]
        if not names:
            return False
        env = {**ENVIRONMENT, **self.env, "CARGO_MANIFEST_DIR": str(binary.package)}
        running: dict[str, Result] = {}

        def end(name: str, outcome: str) -> None:
            result = self.results[Test(binary, name)] = running.pop(name)
            result.outcome = outcome
            print(f"test {Test(binary, name)} ... {outcome if outcome == 'ok' else outcome.upper()} ({result.seconds:.1f} s)")

        began = now = time.monotonic()
        with contextlib.closing(Supervised([binary.path, *ARGUMENTS, *names], env, binary.package)) as process:
            for line in process.lines():
                before, now = now, time.monotonic()
                active = [name for name, result in running.items() if not result.is_queued]
                for name in active:
                    running[name].seconds += now - before
                if line is None:
                    late = [name for name in active if self.test_seconds < running[name].seconds]
                    if self.deadline < now:
                        self.errors.append(f"the deadline of the whole run passed in {binary.target}")
                        late = active or list(running)
                    for name in late:
                        end(name, "timed out")
                    if late or self.deadline < now:
                        return True
                    continue
                # A child's unfinished line can precede an event.
                text, start, rest = line.partition('{ "type": ')
                self.read_text(text, running)
                match json.loads(start + rest) if start else None:
                    case {"type": "test", "event": "started", "name": name}:
                        running[name] = Result()
                    case {"type": "test", "event": "ok" | "failed" | "ignored" as outcome, "name": name, **more}:
                        end(name, outcome)
                        print(more.get("stdout", ""), end="")
        for name in list(running):
            end(name, "crashed")
        if (code := process.process.returncode) and not self.has_failed(binary):
            self.errors.append(f"{binary.target} exited with {code}")
        print(f"{binary.target}: {len(names)} tests in {now - began:.1f} s\n")
        return False

    def has_failed(self, binary: Binary) -> bool:
        return any(test.binary == binary and result.outcome == "failed" for test, result in self.results.items())

    def read_text(self, line: str, running: Mapping[str, Result]) -> None:
        match line.split():
            case ["cpu", name, "waits" | "runs" as state] if name in running:
                running[name].is_queued = state == "waits"
            case ["cpu", name, share] if name in running:
                running[name].share = float(share)
            case [_, *_]:
                self.skipped += line.startswith("skipped, because")
                print(line)
