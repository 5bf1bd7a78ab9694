"""Runs the tests, the ecosystem tests and the soak. `.ci/run-tests` is the entry point."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
