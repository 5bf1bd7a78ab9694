"""Sums up a run of tests: times, and tests that no binary contains."""

import re
from collections import Counter
from collections.abc import Iterable

from checks import ROOT
from checks.nextest import Results, Test

DECLARED = re.compile(r"^\s*#\[(?:tokio::)?test\b[^\n]*\]\n(?:\s*(?:#\[|//)[^\n]*\n)*\s*(?:async )?fn (\w+)", re.MULTILINE)


def never_built(tests: Iterable[Test]) -> list[str]:
    """Returns the test functions that a `cfg`, a feature or a target with `test = false` leaves out."""
    crates = (manifest.parent for depth in ("*", "*/*") for manifest in ROOT.glob(f"{depth}/Cargo.toml"))
    files = sorted({file for crate in crates for file in crate.rglob("*.rs")})
    declared = [(name, file.relative_to(ROOT)) for file in files for name in DECLARED.findall(file.read_text())]
    missing = Counter(name for name, _ in declared) - Counter(test.name.rsplit("::", 1)[-1] for test in tests)
    return [f"{name} in {file} is in no test binary" for name, file in declared if name in missing]


def summarize(results: Results) -> None:
    print("The slowest tests:")
    for test, seconds in sorted(results.seconds.items(), key=lambda entry: -entry[1])[:10]:
        print(f"{seconds:7.1f} s  {test}")
    for test in results.skipped:
        print(f"SKIPPED, because it needs root: {test}")
    for failure in results.failures():
        print(f"FAILED: {failure}")
    passed = len(results.seconds) - len(results.failed)
    print(f"tests: {passed} passed, {len(results.failed)} failed, {len(results.skipped)} skipped")
