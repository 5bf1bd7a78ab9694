"""Runs commands in the CPU time that the tests leave idle. Only for checks whose results do not depend on their speed."""

import contextlib
import multiprocessing
import os
import signal
import sys
import tempfile
from collections.abc import Mapping, Sequence

from checks.processes import SUPERVISORS, run_command

# Each command has a session of its own, and Linux may share the CPUs between sessions before it looks at priorities.
LOWER_SESSION = "{ echo 19 >/proc/self/autogroup; } 2>/dev/null; "


class Background:
    """A process that runs commands one after another, and keeps their output until `finish`."""

    def __init__(self, commands: Sequence[str], deadline: float, env: Mapping[str, str]) -> None:
        self.output = tempfile.TemporaryFile("w+")  # noqa: SIM115 - `close` closes it.
        self.results, sender = multiprocessing.Pipe(duplex=False)
        sys.stdout.flush()
        self.pid = os.fork()
        if self.pid == 0:
            try:
                os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
                with contextlib.redirect_stdout(self.output):
                    errors = [error for command in commands for error in run_command(LOWER_SESSION + command, deadline, env)]
                self.output.flush()
                used = os.times()
                sender.send((errors, used.children_user + used.children_system))
            finally:
                os._exit(0)
        sender.close()
        SUPERVISORS.add(self.pid)

    def finish(self) -> tuple[list[str], float]:
        """Waits for the commands, prints their output, and returns their failures and their CPU seconds."""
        try:
            errors, seconds = self.results.recv()
        except EOFError:
            return ["the background checks ended without a result"], 0
        self.output.seek(0)
        print(self.output.read(), end="")
        return [error.removeprefix(LOWER_SESSION) for error in errors], seconds

    def close(self) -> None:
        # The supervisor of the tests reaps every child, after which its id may be another's.
        with contextlib.suppress(ChildProcessError):
            if not os.waitpid(self.pid, os.WNOHANG)[0]:
                os.kill(self.pid, signal.SIGTERM)
                os.waitpid(self.pid, 0)
        SUPERVISORS.discard(self.pid)
        self.results.close()
        self.output.close()
