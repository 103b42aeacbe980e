"""Test `ringrift events --follow` across node outages."""

from collections.abc import Iterator
from typing import Any

import dashboard
import pytest

from ringrift.cli import status
from ringrift.client import NotRunningError


class FlakyClient:
    """A client that fails three times, delivers one event, then keeps failing."""

    def __init__(self) -> None:
        self.attempts = 0

    def recent_events(
        self, limit: int, after: int | None = None, match: str = ""
    ) -> tuple[Any, ...]:
        return dashboard.EVENTS[:1] if after is None else ()

    def events(self) -> Iterator[Any]:
        self.attempts += 1
        if self.attempts == 4:
            yield dashboard.EVENTS[1]
        if self.attempts > 6:
            raise KeyboardInterrupt
        raise NotRunningError("Node is down.")


def test_each_outage_is_reported_once(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(status, "RECONNECT_INTERVAL_S", 0.0)
    node: Any = FlakyClient()
    found = status.follow_events(node, 1)
    assert [next(found), next(found)] == [dashboard.EVENTS[0], dashboard.EVENTS[1]]
    with pytest.raises(KeyboardInterrupt):
        next(found)
    assert capsys.readouterr().err.splitlines() == ["Node is down. Waiting to reconnect."] * 2
