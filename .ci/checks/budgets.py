"""The time that `make test` may take, and the tests that it leaves to the soak."""

import time
import tomllib
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass

from checks import ROOT
from checks.runner import Run

# The factor by which all modules together may exceed their budgets.
TOLERANCE = 1.5


@dataclass
class Budgets:
    """The contents of tests/budgets.toml."""

    reference_seconds: float
    soak_only: list[str]
    seconds: dict[str, float]

    def overruns(self, used: Mapping[str, float], slowdown: float) -> list[str]:
        """Names the modules that have exceeded their budgets."""
        totals: defaultdict[str, float] = defaultdict(float)
        for module, seconds in used.items():
            totals[module if module in self.seconds else "others"] += seconds
        return [
            f"over its budget of {budget:.0f} s: {module} took {seconds:.0f} s"
            for module, seconds in totals.items()
            if seconds > (budget := self.seconds[module] * slowdown)
        ]

    def errors(self, used: Mapping[str, float], slowdown: float) -> list[str]:
        """One module's time varies too much to fail a run, so only the sum does."""
        total = sum(used.values())
        limit = sum(self.seconds.values()) * slowdown * TOLERANCE
        print(f"budgets: used {total:.0f} s of at most {limit:.0f} s, on a machine that takes {slowdown:.2f} times as long")
        return [f"the tests took {total:.0f} s, but tests/budgets.toml allows {limit:.0f} s"] if total > limit else []

    def slowdown(self) -> float:
        """Compares this machine with that of the budgets. A faster one gains nothing, because many tests wait for timers."""
        began = time.monotonic()
        sum(number * number % 7 for number in range(10_000_000))
        return max(1, (time.monotonic() - began) / self.reference_seconds)


def load_budgets() -> Budgets:
    return Budgets(**tomllib.loads((ROOT / "tests/budgets.toml").read_text()))


def seconds_by_module(run: Run) -> defaultdict[str, float]:
    used: defaultdict[str, float] = defaultdict(float)
    for test, result in run.results.items():
        used[str(test).split("::")[0]] += result.seconds * result.share
    return used
