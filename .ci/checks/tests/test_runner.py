"""The runner, on a real test binary whose tests hang, fail and crash."""

import os
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

from checks.processes import run_command
from checks.runner import Binary, Run

SOURCE = r"""
use std::{env::var, io::Write, path::Path, process::Command, thread::sleep, time::Duration};

#[test] fn hangs() {
    let script = r#"disk="$CARGO_TARGET_TMPDIR/a disk"; mkdir "$disk"; mount -t tmpfs none "$disk"
        setsid sleep 1000 & printf '%s\n' /proc/$! "$disk" "$(mktemp)" >"$LEFT""#;
    Command::new("sh").args(["-c", script]).status().unwrap();
    sleep(Duration::MAX);
}
#[test] fn is_queued_behind_it() {
    writeln!(std::io::stdout(), "cpu is_queued_behind_it waits").unwrap();
    let marker = var("LEFT").unwrap() + ".queued";
    if !Path::new(&marker).exists() {
        std::fs::write(marker, "").unwrap();
        sleep(Duration::MAX);
    }
}
#[test] fn passes() {}
#[test] fn fails() { panic!() }
#[test] #[ignore] fn is_ignored() {}
#[test] fn exits() { sleep(Duration::from_millis(100)); std::process::exit(0) }
"""


class RunnerTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        subprocess.run(["rustc", "--test", "--edition=2024", "-o", folder / "sample", "-"], input=SOURCE, text=True, check=True)
        cls.binary = Binary("blackbox", str(folder / "sample"), folder)

    def setUp(self):
        self.left = Path(self.enterContext(tempfile.TemporaryDirectory()), "left")

    def failures(self, names, run_seconds=60, test_seconds=60):
        run = Run(time.monotonic() + run_seconds, test_seconds, {"LEFT": str(self.left)})
        run.run(test for test in self.binary.tests() if test.name in names)
        self.assertEqual(len(run.results), len(names))
        return run.failures()

    def assert_nothing_is_left(self):
        self.assertEqual([os.path.exists(path) for path in self.left.read_text().splitlines()], [False] * 3)

    def test_a_hanging_test_is_named_and_ended_and_the_others_pass(self):
        self.assertEqual(self.failures(["hangs", "is_queued_behind_it", "passes"], test_seconds=1), ["hangs (timed out)"])
        self.assert_nothing_is_left()

    def test_the_deadline_of_a_run_names_the_tests_that_still_run(self):
        self.assertEqual(
            self.failures(["hangs", "is_queued_behind_it", "passes"], run_seconds=1),
            ["hangs (timed out)", "1 tests did not run", "the deadline of the whole run passed in blackbox"],
        )
        self.assert_nothing_is_left()

    def test_only_a_test_that_ran_to_its_end_passes(self):
        self.assertEqual(self.failures(["fails", "is_ignored", "passes"]), ["fails (failed)", "is_ignored (ignored)"])
        self.assertEqual(self.failures(["exits"]), ["exits (crashed)"])

    def test_a_command_may_clean_up_after_its_deadline(self):
        command = f"trap 'sleep 0.1; touch {self.left}' EXIT; sleep 1000"
        self.assertEqual(run_command(command, time.monotonic() + 0.5), [f"{command} (timed out)"])
        self.assertTrue(self.left.exists())
