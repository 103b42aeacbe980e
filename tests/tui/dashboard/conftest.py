"""Dashboard fixtures that are independent of the local time zone."""

import time
from collections.abc import Iterator

import pytest

from tests.support.tui.synthetic_cluster import SyntheticCluster


@pytest.fixture(autouse=True)
def _utc(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.fixture
def cluster() -> SyntheticCluster:
    """Nine nodes and three configurations, with a failed job and an unreachable node."""
    return SyntheticCluster(configs=3, generations=10, troubled=True)
