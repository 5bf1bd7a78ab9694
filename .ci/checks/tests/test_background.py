"""The checks that run beside the tests."""

import contextlib
import tempfile
import time
import unittest

from checks.background import Background
from checks.processes import run_command


class BackgroundTest(unittest.TestCase):
    def test_commands_outlive_the_cleanup_of_a_test_and_report_their_failures(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        deadline = time.monotonic() + 120
        commands = [f"until [ -e {folder}/go ]; do sleep 0.1; done", "false", "chrt -p $$ | grep SCHED_IDLE"]
        with contextlib.closing(Background(commands, deadline, {})) as background:
            self.assertEqual(run_command("true", deadline), [])
            self.assertEqual(run_command(f"touch {folder}/go", deadline), [])
            self.assertEqual(background.finish()[0], ["false"])
