"""A plugin for pytest. Enable it with `pytest_plugins = ["holdfast.testing.fixtures"]`."""

from collections.abc import Iterator

import pytest

from . import Node


@pytest.fixture
def holdfast_node() -> Iterator[Node]:
    """An empty Holdfast node for this test."""
    with Node() as node:
        yield node
