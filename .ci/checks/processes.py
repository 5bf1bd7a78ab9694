"""Runs a command so that nothing outlives it: no process, mount or temporary file."""

import contextlib
import ctypes
import os
import re
import select
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from checks import ROOT

PR_SET_CHILD_SUBREAPER = 36
# Orphans are reaped at this interval. Some tests wait for one to disappear.
TICK_SECONDS = 0.01
# The time for the cleanup of a script after SIGTERM, such as removing its Kubernetes.
GRACE_SECONDS = 60


def descendants() -> dict[int, int]:
    """Returns the process group of each descendant of this process."""
    stats = {}
    for entry in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            _, parent, group, *_ = Path("/proc", entry, "stat").read_bytes().rpartition(b")")[2].split()
            stats[int(entry)] = (int(parent), int(group))
    found: dict[int, int] = {}
    generation = {os.getpid(): 0}
    while generation := {pid: group for pid, (parent, group) in stats.items() if parent in generation}:
        found |= generation
    return found


def remove_tree(folder: Path) -> None:
    """Unmounts everything below a folder, and removes it."""
    for line in reversed(Path("/proc/self/mounts").read_text().splitlines()):
        point = re.sub(r"\\(\d{3})", lambda escape: chr(int(escape[1], 8)), line.split()[1])
        if Path(point).is_relative_to(folder):
            subprocess.run(["umount", "--lazy", point], check=True, timeout=GRACE_SECONDS)
    shutil.rmtree(folder, ignore_errors=True)


class Supervised:
    """A running command. This process adopts its orphans, so only one may run at a time."""

    def __init__(self, command: Sequence[str], env: Mapping[str, str]) -> None:
        if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
            raise OSError(ctypes.get_errno(), "cannot adopt orphans")
        # Tests that depend on fsync need a disk, and the system's temporary directory may be in memory.
        on_disk = Path(os.environ.get("CARGO_TARGET_TMPDIR") or Path(os.environ["CARGO_TARGET_DIR"], "tmp"))
        on_disk.mkdir(parents=True, exist_ok=True)
        self.scratch = Path(tempfile.mkdtemp(dir=on_disk)).resolve()
        self.temporary = Path(tempfile.mkdtemp()).resolve()
        # Some programs run as another user.
        self.scratch.chmod(0o755)
        self.temporary.chmod(0o1777)
        self.output, write_end = os.pipe()
        self.process = subprocess.Popen(
            command,
            cwd=ROOT,
            env={**os.environ, **env, "CARGO_TARGET_TMPDIR": str(self.scratch), "TMPDIR": str(self.temporary)},
            stdin=subprocess.DEVNULL,
            stdout=write_end,
            stderr=write_end,
            start_new_session=True,
        )
        os.close(write_end)

    def lines(self) -> Iterator[str]:
        """Yields the output until the command exits."""
        pending = b""
        while True:
            has_exited = self.process.returncode is not None
            chunk = self.tick()
            *complete, pending = (pending + chunk).split(b"\n")
            yield from (line.decode(errors="replace") for line in complete)
            if has_exited and not chunk:
                break
        if pending:
            yield pending.decode(errors="replace")

    def tick(self) -> bytes:
        """Reaps the processes that have exited, and waits briefly for output."""
        with contextlib.suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if ended[0] == self.process.pid:
                    self.process.returncode = os.waitstatus_to_exitcode(ended[1])
        if not select.select([self.output], [], [], TICK_SECONDS)[0]:
            return b""
        if not (chunk := os.read(self.output, 1 << 16)):
            time.sleep(TICK_SECONDS)
        return chunk

    def close(self) -> None:
        until = time.monotonic() + GRACE_SECONDS
        if self.process.returncode is None:
            os.killpg(self.process.pid, signal.SIGTERM)
            while time.monotonic() < until and self.process.pid in descendants().values():
                self.tick()
        while (left := descendants()) and time.monotonic() < until + GRACE_SECONDS:
            for pid in left:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            self.tick()
        if left:
            print(f"these processes cannot be killed: {sorted(left)}")
        os.close(self.output)
        remove_tree(self.temporary)
        # A failed test saves its history in a file at the top, and names it.
        for folder in filter(Path.is_dir, list(self.scratch.iterdir())):
            remove_tree(folder)
        if not any(self.scratch.iterdir()):
            self.scratch.rmdir()


def run_program(command: Sequence[str], env: Mapping[str, str]) -> int:
    """Runs a program, and returns its exit code."""
    with contextlib.closing(Supervised(command, env)) as running:
        for line in running.lines():
            print(line)
        return running.process.returncode


def run_command(command: str, env: Mapping[str, str] | None = None) -> list[str]:
    """Runs a shell command. Returns its failure, if any."""
    return [command] if run_program(["bash", "-c", command], env or {}) else []
