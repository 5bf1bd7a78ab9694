"""The commands behind `make test`, `make test-ecosystem`, `make soak` and `make soak-status`."""

import argparse
import contextlib
import math
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from checks import ROOT, report, soak
from checks.background import Background
from checks.budgets import load_budgets, seconds_by_module
from checks.ecosystem import Group, install_tools, load_groups
from checks.processes import run_command
from checks.runner import BUILD_SECONDS, Run, Test, build_tests

# The deadlines of the short forms, without the build.
RUN_SECONDS = 25 * 60
TEST_SECONDS = 3 * 60
# The checks of `make test` that run beside the tests.
BACKGROUND = (
    ".ci/run-sim sweep --first 24 --seeds 12 --repeat-every 8 --all-commands",
    ".ci/run-sim sweep --first 6 --seeds 2 --repeat-every 1 --focus slow-election",
    ".ci/run-sim sweep --first 2 --seeds 1 --focus deaf-leader",
    ".ci/run-sim bugs --first 3 --seeds 10 answer-before-fsync guard-before-propose",
    "cargo test --workspace --locked --doc",
)
# The development build, because an optimized one would compile everything a second time.
BACKGROUND_ENV = {"SIM_PROFILE": "dev", "HOLDFAST_SIM_TIMEOUT": str(RUN_SECONDS)}


def run_short(tests: list[Test], env: dict[str, str]) -> Run:
    install_tools(tests)
    run = Run(time.monotonic() + RUN_SECONDS, TEST_SECONDS, env)
    run.run(tests)
    return run


def test_only(prefixes: list[str]) -> bool:
    tests = build_tests()
    if unknown := [prefix for prefix in prefixes if not any(str(test).startswith(prefix) for test in tests)]:
        sys.exit(f"no test's name starts with {', '.join(unknown)}; try one like rest::locks or unit/holdfast_raft")
    run = run_short([test for test in tests if str(test).startswith(tuple(prefixes))], {})
    report.summarize(run)
    return not run.failures()


def test_all() -> bool:
    began = time.monotonic()
    tests = build_tests()
    print(f"built after {time.monotonic() - began:.0f} s")
    budgets = load_budgets()
    slowdown = budgets.slowdown()
    elsewhere = (*budgets.soak_only, *(prefix for group in load_groups().values() for prefix in group.tests))
    background = Background(BACKGROUND, time.monotonic() + RUN_SECONDS, BACKGROUND_ENV)
    # Every process notes here which responses it saw. Together they must have seen all that the OpenAPI document has.
    with contextlib.closing(background), tempfile.TemporaryDirectory() as ledger:
        run = run_short([test for test in tests if not str(test).startswith(elsewhere)], {"HOLDFAST_LEDGER": ledger})
        env = {"HOLDFAST_LEDGER": ledger, "CARGO_MANIFEST_DIR": str(ROOT / "tests")}
        run.errors += run_command('"$CARGO_TARGET_DIR/debug/holdfast-ledger" "$HOLDFAST_LEDGER"', run.deadline, env)
        run.errors += run_command("python3 -B -m unittest discover --buffer -s .ci", run.deadline)
        errors, cpu_seconds = background.finish()
    run.errors += errors
    # Like the others, this budget is for two cores.
    used = {**seconds_by_module(run), "background": cpu_seconds / 2}
    run.errors += report.never_built(tests)
    # The load of a shared machine changes.
    slowdown = max(slowdown, budgets.slowdown())
    print(*budgets.overruns(used, slowdown), sep="\n")
    run.errors += budgets.errors(used, slowdown)
    report.summarize(run)
    return not run.failures()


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
    run = run_short([test for test in build_tests() if any(group.has(test) for group, _ in due)], {})
    for group, stamp in due:
        if (
            not run.errors
            and not run.skipped
            and all(result.outcome == "ok" for test, result in run.results.items() if group.has(test))
        ):
            stamp.touch()
    report.summarize(run)
    return not run.failures()


def smoke_if_changed() -> bool:
    group = load_groups()["smoke"]
    stamp = group.stamp()
    if not is_unchanged(group, stamp) and not run_command("make e2e SUITES=smoke STEPS=", time.monotonic() + BUILD_SECONDS):
        stamp.touch()
    return stamp.exists()


def main() -> bool:
    parser = argparse.ArgumentParser(prog=".ci/run-tests", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("test").add_argument("--only", default="", help="prefixes of test names, separated by commas")
    commands.add_parser("ecosystem").add_argument("--changed", action="store_true")
    commands.add_parser("smoke-if-changed")
    commands.add_parser("soak-status")
    options = commands.add_parser("soak")
    options.add_argument("--parts", default="")
    options.add_argument("--minutes", type=float, default=math.inf)
    args = parser.parse_args()
    # The tests use this build, and never the user's Kubernetes.
    for name in ("HOLDFAST_BIN", "KUBECONFIG"):
        os.environ.pop(name, None)
    match args.command:
        case "test":
            return test_only(args.only.replace(",", " ").split()) if args.only else test_all()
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
