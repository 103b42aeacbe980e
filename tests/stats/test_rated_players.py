"""Identifiers of rated players."""

import pytest

from ringrift.engine.baselines import BASELINES
from ringrift.stats.results import NO_SEARCH, RatedPlayer, search_hash
from ringrift.train.games.player import ROLLOUTS_NAME

SHA = "ab" * 32


def test_player_identifier_round_trip():
    network = RatedPlayer("hex8_2p", SHA, search_hash({"simulations": 64, "considered": 16}))
    baseline = RatedPlayer("hex8_2p", "heuristic-2")
    assert baseline.text == "hex8_2p/heuristic-2/none"
    for player in (network, baseline):
        assert RatedPlayer.parse(player.text) == player


@pytest.mark.parametrize("name", [*BASELINES, ROLLOUTS_NAME, "heuristic-2v2"])
def test_every_baseline_can_be_rated(name: str):
    assert RatedPlayer("hex8_2p", name).who == name


def test_search_hash_depends_on_values_not_order():
    wide = search_hash({"simulations": 64, "considered": 16})
    assert wide == search_hash({"considered": 16, "simulations": 64})
    assert wide != search_hash({"considered": 16, "simulations": 65})
    assert RatedPlayer("hex8_2p", SHA, wide) != RatedPlayer("hex8_2p", SHA, NO_SEARCH)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("hex8_2p/heuristic-2", "expected config/who/search"),
        ("hex9_2p/heuristic-2/none", "hex9_2p"),
        ("hex8_2p/heuristic/none", "Invalid player 'heuristic'"),
        ("hex8_2p/abab/none", "Invalid player 'abab'"),
        ("hex8_2p/heuristic-2/64 simulations", "12 hex digits"),
    ],
)
def test_invalid_identifier_is_rejected(text: str, message: str):
    with pytest.raises(ValueError, match=message):
        RatedPlayer.parse(text)
