import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.api import Caller, build_arguments, serve_echo


@pytest.fixture(scope="package")
def directory() -> Iterator[Path]:
    """Return a directory whose `node.sock` repeats each request in an error message."""
    with tempfile.TemporaryDirectory(prefix="rr-") as name, serve_echo(Path(name, "node.sock")):
        yield Path(name)


@pytest.fixture(scope="package")
def caller(directory: Path) -> Caller:
    return Caller(build_arguments(directory, "fused"))


@pytest.fixture(scope="package")
def torch_caller(directory: Path) -> Caller:
    """Return a caller whose network runs in PyTorch, and not in the fused kernels."""
    return Caller(build_arguments(directory, "torch"))
