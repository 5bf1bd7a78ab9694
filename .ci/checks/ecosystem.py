"""The checks that drive outside programs, and whether their files have changed since they passed on this machine."""

import hashlib
import os
import subprocess
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from checks import ROOT
from checks.nextest import Test, output

# The installers for tests outside the groups. Within a test, an installation would count toward its timeout.
TOOLS = {
    "etcd::differential::": ".ci/tools/get-etcd",
    "etcd::probes::": ".ci/tools/get-etcd",
    "etcd::snapshots::": ".ci/tools/get-etcd && .ci/tools/get-old-etcd",
    "cli::config::transfer::layers::reference_parsers": ".ci/tools/get-client-tools",
}


@dataclass
class Group:
    """An entry of tests/ecosystem.toml."""

    name: str
    paths: list[str]
    tests: list[str] = field(default_factory=list)
    install: list[str] = field(default_factory=list)

    def has(self, test: Test) -> bool:
        return str(test).startswith(tuple(self.tests))

    def stamp(self, root: Path = ROOT) -> Path:
        """Returns the file that exists if the group has passed with the present content of its paths."""
        digest = hashlib.sha256(repr(self).encode())
        for path in files(self.paths, root):
            digest.update(f"{path}\0{os.access(root / path, os.X_OK)}".encode())
            digest.update(hashlib.sha256((root / path).read_bytes()).digest())
        folder = Path(os.environ["CARGO_TARGET_DIR"], "passed")
        folder.mkdir(exist_ok=True)
        return folder / f"{self.name}-{digest.hexdigest()[:32]}"


def git(*arguments: str, root: Path = ROOT) -> str:
    return subprocess.check_output(["git", "-c", "safe.directory=*", *arguments], cwd=root, text=True).strip()


def files(paths: Iterable[str], root: Path = ROOT) -> list[str]:
    listed = git("ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *paths, root=root)
    return sorted(path for path in listed.split("\0") if (root / path).is_file())


def load_groups() -> dict[str, Group]:
    table = tomllib.loads((ROOT / "tests/ecosystem.toml").read_text())
    shared = table.pop("paths")
    groups = {name: Group(name, **entry) for name, entry in table.items()}
    for group in groups.values():
        group.paths += shared + [command.split()[0] for command in group.install]
    return groups


def prepare(command: str) -> str:
    """Runs a download or a build, and returns its output."""
    return output("bash", "-c", command)


def install_tools(tests: list[Test]) -> None:
    """Installs the programs that these tests run."""
    needed = [command for group in load_groups().values() if any(map(group.has, tests)) for command in group.install]
    needed += [command for prefix, command in TOOLS.items() if any(test.name.startswith(prefix) for test in tests)]
    for command in dict.fromkeys([".ci/tools/get-test-tools", *needed]):
        prepare(command)
