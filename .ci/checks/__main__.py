"""The commands behind `make test-all`, `make test-ecosystem`, `make soak` and `make soak-status`."""

import argparse
import math
import os
import signal
import subprocess
import sys
from pathlib import Path

from checks import report, soak
from checks.ecosystem import Group, install_tools, load_groups
from checks.nextest import list_tests, run_tests
from checks.processes import run_command

# What `make test-all` runs after the tests.
CHECKS = (
    '"$CARGO_TARGET_DIR/debug/holdfast-ledger" "$HOLDFAST_LEDGER"',
    "python3 -B -m unittest discover --buffer -s .ci",
    ".ci/run-sim sweep --first 24 --seeds 12 --repeat-every 8 --all-commands",
    ".ci/run-sim sweep --first 6 --seeds 2 --repeat-every 1 --focus slow-election",
    ".ci/run-sim sweep --first 2 --seeds 1 --focus deaf-leader",
    ".ci/run-sim sweep --first 1 --seeds 2 --focus regions",
    ".ci/run-sim bugs --first 3 --seeds 10 answer-before-fsync guard-before-propose",
)
# The simulation's own profile would compile everything once more.
CHECKS_ENV = {"SIM_PROFILE": "optimized", "HOLDFAST_SIM_TIMEOUT": "1500"}


def test_only(texts: list[str]) -> bool:
    known = list_tests("soak")
    if unknown := [text for text in texts if not any(text in str(test) for test in known)]:
        sys.exit(f"no test's name contains {', '.join(unknown)}; try one like disks::full or unit/holdfast_raft")
    tests = [test for test in known if any(text in str(test) for text in texts)]
    install_tools(tests)
    results = run_tests(tests)
    report.summarize(results)
    return not results.failures()


def test_rest() -> bool:
    """Runs what `make test-all` adds to `make test`."""
    tests = [test for test in list_tests() if test.tier == "test-all"]
    install_tools(tests)
    results = run_tests(tests, "short")
    results.errors += report.never_built(list_tests())
    for command in CHECKS:
        results.errors += run_command(command, CHECKS_ENV)
    report.summarize(results)
    return not results.failures()


def is_unchanged(group: Group, stamp: Path) -> bool:
    if stamp.exists():
        print(f"{group.name}: not run, because it has passed on this machine with the same files")
    return stamp.exists()


def test_ecosystem(only_changed: bool) -> bool:
    due = [(group, group.stamp()) for group in load_groups().values() if group.tests]
    if not (due := [entry for entry in due if not (only_changed and is_unchanged(*entry))]):
        return True
    for _, stamp in due:
        stamp.unlink(missing_ok=True)
    tests = [test for test in list_tests() if test.tier == "test-ecosystem" and any(group.has(test) for group, _ in due)]
    install_tools(tests)
    results = run_tests(tests, "short")
    for group, stamp in due:
        if not results.errors and not any(map(group.has, results.failed + results.skipped)):
            stamp.touch()
    report.summarize(results)
    return not results.failures()


def smoke_if_changed() -> bool:
    group = load_groups()["smoke"]
    stamp = group.stamp()
    if not is_unchanged(group, stamp) and not run_command("make e2e SUITES=smoke STEPS="):
        stamp.touch()
    return stamp.exists()


def main() -> bool:
    parser = argparse.ArgumentParser(prog=".ci/run-tests", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("rest")
    commands.add_parser("only").add_argument("texts", nargs="+", help="parts of test names")
    commands.add_parser("ecosystem").add_argument("--changed", action="store_true")
    commands.add_parser("smoke-if-changed")
    commands.add_parser("soak-status")
    options = commands.add_parser("soak")
    options.add_argument("--parts", default="")
    options.add_argument("--minutes", type=float, default=math.inf)
    args = parser.parse_args()
    # The tests never use the user's Kubernetes.
    os.environ.pop("KUBECONFIG", None)
    match args.command:
        case "rest":
            return test_rest()
        case "only":
            return test_only(args.texts)
        case "ecosystem":
            return test_ecosystem(args.changed)
        case "smoke-if-changed":
            return smoke_if_changed()
        case "soak":
            return soak.soak(soak.select(args.parts), args.minutes)
    soak.status()
    return True


STOP_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)


def stop(number: int, _frame: object) -> None:
    """Unwinds the stack, and keeps a second signal from interrupting the cleanup."""
    for other in STOP_SIGNALS:
        signal.signal(other, signal.SIG_IGN)
    sys.exit(128 + number)


if __name__ == "__main__":
    for stop_signal in STOP_SIGNALS:
        signal.signal(stop_signal, stop)
    try:
        sys.exit(not main())
    except subprocess.SubprocessError as error:
        sys.exit(str(error))
