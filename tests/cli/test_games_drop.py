"""The request that `games drop` sends."""

from contextlib import nullcontext

import pytest

from ringrift.cli import games
from ringrift.wire.actions import DropGames


@pytest.mark.parametrize("node", [None, "gpu-3"])
def test_lost_filter_is_sent_alone_or_with_another(monkeypatch, node):
    requests = []
    monkeypatch.setattr(games, "open_client", lambda target: nullcontext())
    monkeypatch.setattr(games, "submit", lambda client, request, **_: requests.append(request))

    games.drop(selection=games.Selection(node=node, lost=True))

    assert requests == [DropGames(node=node, lost=True)]
