"""A pytest plugin that runs the tests in kazoo's wheel against the addresses in SERVERS."""

import os
import re
import sys
from types import ModuleType, SimpleNamespace

import pytest

# kazoo needs it only to start servers with TLS.
sys.modules["jks"] = ModuleType("jks")

MODULES = re.compile(
    r"test_(barrier|cache|client|connection|counter|election|interrupt|lease|lock|partitioner|party|queue|watchers)\.py"
)
# These use other addresses, or servers with other settings.
EXCLUDED = {"TestClientConstructor", "TestReadOnlyMode", "TestReconfig", "TestSessionCallbacks", "TestSSLClient"}


class Servers(list):
    start = terminate = get_logs = staticmethod(list)


def pytest_configure():
    from kazoo.testing import harness

    control = {"running": True, "run": list, "stop": lambda: pytest.skip("it stops a server")}
    servers = Servers(SimpleNamespace(address=address, **control) for address in os.environ["SERVERS"].split(","))
    harness.get_global_cluster = lambda: servers


def pytest_ignore_collect(collection_path):
    return collection_path.name.startswith("test_") and not MODULES.fullmatch(collection_path.name)


def pytest_collection_modifyitems(items):
    items[:] = [item for item in items if item.parent.name not in EXCLUDED]
