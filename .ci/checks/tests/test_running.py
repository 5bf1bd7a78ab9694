"""The results of real tests that hang, fail and crash, and the cleanup after them."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from checks import ROOT
from checks.nextest import Results, Test, output, read_report
from checks.processes import run_program

SOURCE = r"""
#[test] fn hangs() {
    let script = r#"disk="$CARGO_TARGET_TMPDIR/a disk"; mkdir "$disk"; mount -t tmpfs none "$disk"
        setsid sleep 1000 & printf '%s\n' /proc/$! "$disk" "$(mktemp)" >left"#;
    std::process::Command::new("sh").args(["-c", script]).status().unwrap();
    std::thread::sleep(std::time::Duration::MAX);
}
#[test] fn passes() {}
#[test] fn fails() { panic!() }
#[test] #[ignore] fn is_ignored() {}
#[test] fn crashes() { std::process::abort() }
"""
FILES = {
    "Cargo.toml": 'package = { name = "sample", edition = "2024" }\nlib.path = "lib.rs"\n[workspace]',
    "nextest.toml": '[profile.default]\njunit.path = "junit.xml"\nslow-timeout = { period = "5s", terminate-after = 1 }',
    "lib.rs": SOURCE,
}


class RunningTest(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_only_a_test_that_ran_to_its_end_passes_and_one_that_hangs_leaves_nothing(self):
        for name, text in FILES.items():
            (self.folder / name).write_text(text)
        command = [output(".ci/tools/get-nextest"), "nextest", "run", "--no-fail-fast", "--config-file=nextest.toml"]
        self.assertNotEqual(run_program(["env", "-C", str(self.folder), *command, "--target-dir=target"], {}), 0)

        tests = [Test("sample", "blackbox", name, "test") for name in ("crashes", "fails", "hangs", "is_ignored", "passes")]
        results = Results()
        read_report(self.folder / "target/nextest/default/junit.xml", tests, results)
        self.assertEqual(results.failures(), ["crashes", "fails", "hangs", "is_ignored"])
        self.assertEqual([os.path.exists(path) for path in (self.folder / "left").read_text().splitlines()], [False] * 3)

    def test_a_command_may_clean_up_after_an_interruption(self):
        command = f"trap 'sleep 0.1; touch {self.folder}/done' EXIT; sleep 1000 & echo started; wait"
        program = f"from checks.__main__ import *; signal.signal(signal.SIGTERM, stop); run_command({command!r})"
        with subprocess.Popen([sys.executable, "-Buc", program], cwd=ROOT / ".ci", stdout=subprocess.PIPE) as process:
            self.assertEqual(process.stdout.readline(), b"started\n")
            process.terminate()
        self.assertTrue((self.folder / "done").exists())
