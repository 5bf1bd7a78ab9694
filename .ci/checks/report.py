"""Sums up a run of tests: times, and tests that no binary contains."""

import os
import re
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from checks import ROOT
from checks.runner import Run, Test

DECLARED = re.compile(r"^\s*#\[(?:tokio::)?test\b[^\n]*\]\n(?:\s*(?:#\[|//)[^\n]*\n)*\s*(?:async )?fn (\w+)", re.MULTILINE)


def never_built(tests: Iterable[Test]) -> list[str]:
    """Returns the test functions that a `cfg`, a feature or a target with `test = false` leaves out."""
    crates = (manifest.parent for depth in ("*", "*/*") for manifest in ROOT.glob(f"{depth}/Cargo.toml"))
    files = sorted({file for crate in crates for file in crate.rglob("*.rs")})
    declared = [(name, file.relative_to(ROOT)) for file in files for name in DECLARED.findall(file.read_text())]
    missing = Counter(name for name, _ in declared) - Counter(test.name.rsplit("::", 1)[-1] for test in tests)
    return [f"{name} in {file} is in no test binary" for name, file in declared if name in missing]


def summarize(run: Run) -> None:
    slowest = sorted(run.results.items(), key=lambda entry: -entry[1].seconds)
    if folder := os.environ.get("HOLDFAST_TIMES"):
        with Path(folder, "tests.tsv").open("a") as file:
            file.writelines(f"{result.seconds:.1f}\t{test}\t{result.share:.2f}\n" for test, result in slowest)
    print("The slowest tests:")
    for test, result in slowest[:10]:
        print(f"{result.seconds:7.1f} s  {test}")
    for failure in run.failures():
        print(f"FAILED: {failure}")
    passed = sum(result.outcome == "ok" for result in run.results.values())
    print(f"tests: {passed} passed, {len(run.results) - passed} failed, {run.skipped} skipped")
