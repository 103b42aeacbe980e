"""Fixtures shared by the integration and soak tests."""

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.integration.hosts import Network


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    print(f"Logs are in {tmp_path}")
    # Data directories need a short path, because they contain a Unix socket.
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, ExitStack() as stack:
        yield Network(Path(directory), tmp_path, stack)
