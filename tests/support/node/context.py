"""A stand-in for `NodeContext`, for testing one service without a data directory or peers."""

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

from ringrift.node.runtime.activity import Activity
from ringrift.settings.schema import Settings
from tests.support.blocking import run_inline
from tests.support.node.virtual_clock import VirtualClock


def fake_context(**attributes: object) -> Any:
    """Return a standalone leader's context, with `attributes` added or replaced."""
    defaults = {
        "me": "n",
        "settings": Settings("test"),
        "peers": None,
        "clock": VirtualClock(),
        "blocking": run_inline,
        "is_leader": lambda: True,
        "activity": Activity(Mock(now=lambda: 0.0), is_busy=lambda: True),
    }
    return SimpleNamespace(**defaults | attributes)
