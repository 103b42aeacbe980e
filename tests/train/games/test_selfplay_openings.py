"""The lengths and distribution of random self-play openings."""

from collections import Counter

import pytest

from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.game import Game
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import SEAT, TURN, new_state, tables_for
from ringrift.node.worker.kinds.selfplay import BRANCH_SHARE, RANDOM_OPENINGS
from ringrift.train.data.replay import Referee
from ringrift.train.games.batch import ExplorationSettings
from ringrift.train.games.selfplay_openings import play_random_opening


@pytest.mark.parametrize("players", [2, 3, 4])
@pytest.mark.parametrize("opening_turns", [1, 3])
def test_every_length_occurs_and_a_tenth_of_pipeline_games_have_one_turn(players, opening_turns):
    settings, rng = ExplorationSettings(RANDOM_OPENINGS, opening_turns), seed_rng(1)
    lengths = Counter(settings.random_turns(players, rng) for _ in range(4000))
    assert set(lengths) == set(range(opening_turns * players + 1))
    assert lengths[0] / 4000 == pytest.approx(1 - RANDOM_OPENINGS, abs=0.02)
    assert lengths[1] / 4000 * (1 - BRANCH_SHARE) == pytest.approx(0.1, abs=0.02)


@pytest.mark.extended
@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
def test_opening_replays_to_the_start_of_the_next_turn(config):
    referee, rng = Referee(tables_for(config)), seed_rng(2)
    for turns in (0, *[1] * 20, 2, 3):
        state, choices, moves = play_random_opening(referee, turns, rng)
        assert (state[TURN], state[SEAT]) == (turns + 1, turns % config.players)
        assert (referee.format_moves(new_state(referee.tables), moves)[1] == state).all()
        assert choices.tolist() == referee.legal_moves(state).tolist()


def test_first_turns_are_drawn_uniformly():
    """One-ring stacks have the most moves, so they start well over a third of all first turns."""
    start, turns = Game.new("hex8_2p"), Counter()
    for placement in start.legal():
        game = start.copy()
        game.play(placement)
        turns[placement[-1]] += len(game.legal())
    referee, rng = Referee(tables_for(Config.parse("hex8_2p"))), seed_rng(3)
    drawn = [play_random_opening(referee, 1, rng)[2][:1] for _ in range(3000)]
    rings = Counter(referee.format_moves(start.row, moves)[0][0][-1] for moves in drawn)
    assert turns["1"] / turns.total() > 0.4
    for count in "123":
        assert rings[count] / 3000 == pytest.approx(turns[count] / turns.total(), abs=0.03)
