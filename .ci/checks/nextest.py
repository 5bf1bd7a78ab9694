"""Lists and runs Rust tests with cargo-nextest. `.config/nextest.toml` has their timeouts and their shares of the machine."""

import functools
import json
import os
import re
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

from checks import ROOT
from checks.processes import run_program

SELECTION = ["--workspace", "--locked"]


@dataclass(frozen=True)
class Test:
    binary_id: str
    target: str
    name: str
    # The first `make` target that runs it: test, test-all, test-ecosystem, soak or e2e.
    tier: str

    def __str__(self) -> str:
        """The name that the tables and reports use."""
        return self.name if self.target == "blackbox" else f"unit/{self.target}::{self.name}"


@dataclass
class Results:
    seconds: dict[Test, float] = field(default_factory=dict)
    failed: list[Test] = field(default_factory=list)
    # They need root.
    skipped: list[Test] = field(default_factory=list)
    # Failures that belong to no test.
    errors: list[str] = field(default_factory=list)

    def failures(self) -> list[str]:
        return [*map(str, self.failed), *self.errors]


def output(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()


def nextest(action: str, profile: str) -> list[str]:
    return [output(".ci/tools/get-nextest"), "nextest", action, *SELECTION, "--run-ignored=all", f"--profile={profile}"]


@functools.cache
def list_tests(profile: str = "default") -> list[Test]:
    """Builds the tests of the workspace, and returns those that the filter of a profile admits."""
    defaults = json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))["workspace_default_members"]
    suites = json.loads(output(*nextest("list", profile), "--message-format=json"))["rust-suites"]
    tests: list[Test] = []
    for binary_id, suite in suites.items():
        cases = {name: case for name, case in suite["testcases"].items() if case["filter-match"]["status"] == "matches"}
        tiers = tiers_of(suite["binary-path"], [name for name, case in cases.items() if case["ignored"]])
        usual = "test" if suite["package-id"] in defaults else "test-all"
        tests += [Test(binary_id, suite["binary-name"], name, tiers.get(name, usual)) for name in cases]
    return tests


def tiers_of(binary: str, ignored: list[str]) -> dict[str, str]:
    """Returns the target that ends the reason of each of these tests. A binary prints the reasons only when it skips the tests."""
    skipped = output(binary, "--color=never", "--exact", *ignored) if ignored else ""
    tiers = dict(re.findall(r"^test (\S+) .*ignored, .*: make (test-all|test-ecosystem|soak|e2e)$", skipped, re.MULTILINE))
    if lacking := set(ignored) - set(tiers):
        raise subprocess.SubprocessError(f'the #[ignore] of {min(lacking)} must be "REASON: make TARGET"')
    return tiers


@functools.cache
def build_server() -> Path:
    """Builds the programs that tests start, and returns the optimized server. The tests themselves are those of `cargo test`."""
    output("cargo", "build", *SELECTION, "--bins")
    output("cargo", "build", *SELECTION, "--profile=optimized", "--bin=holdfast", "--bin=holdfast-seeded")
    return Path(ROOT, os.environ["CARGO_TARGET_DIR"], "optimized/holdfast")


def run_tests(
    tests: Sequence[Test], profile: str = "default", env: Mapping[str, str] | None = None, options: Sequence[str] = ()
) -> Results:
    possible = set(list_tests() if os.geteuid() == 0 else list_tests("unprivileged"))
    results = Results(skipped=[test for test in tests if test not in possible])
    if results.skipped and ("CI" in os.environ or profile == "soak"):
        results.errors.append(f"{len(results.skipped)} tests were skipped")
    if not (tests := [test for test in tests if test in possible]):
        return results

    report = ROOT / "target/nextest" / profile / "junit.xml"
    report.unlink(missing_ok=True)
    filters = [f"--filterset=binary_id(={test.binary_id}) & test(={test.name})" for test in tests]
    code = run_program([*nextest("run", profile), *options, *filters], {"HOLDFAST_BIN": str(build_server()), **(env or {})})
    read_report(report, tests, results)
    if code and not results.failed:
        results.errors.append(f"cargo-nextest exited with {code}")
    return results


def read_report(report: Path, tests: Sequence[Test], results: Results) -> None:
    """A test that the report lacks has failed."""
    found = ElementTree.parse(report).findall(".//testcase") if report.exists() else []
    cases = {(case.get("classname"), case.get("name")): case for case in found}
    for test in tests:
        case = cases.get((test.binary_id, test.name))
        results.seconds[test] = 0 if case is None else float(case.attrib["time"])
        if case is None or any(child.tag in ("error", "failure", "skipped") for child in case):
            results.failed.append(test)
