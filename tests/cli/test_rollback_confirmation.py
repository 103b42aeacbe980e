"""A rollback that would leave no champion prompts on a terminal."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from ringrift.base.errors import UserError
from ringrift.cli import models
from ringrift.cluster.state.formats import NEWEST
from ringrift.wire.actions import ActionReply
from tests.cli.test_quorum_confirmation import Terminal
from tests.support import dashboard


@pytest.mark.parametrize(
    ("previous", "cpu_champion", "options", "submitted"),
    [
        (None, "a", {}, False),
        (None, "a", {"title": "cpu-champion"}, False),
        (None, "a", {"yes": True}, True),
        (None, "small", {}, False),
        (None, "small", {"title": "cpu-champion"}, True),
        ("b", "a", {}, True),
    ],
)
def test_losing_the_last_champion_needs_confirmation(
    monkeypatch, previous, cpu_champion, options, submitted
):
    config = replace(
        dashboard.STATUS.configs[0],
        champion="a",
        champion_before=previous,
        cpu_champion=cpu_champion,
    )
    client = Mock(act=Mock(return_value=ActionReply(1, "done")))
    client.status.return_value = replace(dashboard.STATUS, configs=(config,), active_format=NEWEST)
    monkeypatch.setattr(models, "open_client", lambda _: nullcontext(client))
    monkeypatch.setattr("sys.stdin", Terminal("n\n"))
    with nullcontext() if submitted else pytest.raises(UserError):
        models.rollback(config.name, **options)
    assert client.act.called == submitted
