"""The policy-only and rollout players."""

import numpy as np
import pytest

from ringrift.engine.baselines import RANDOM_NAME
from ringrift.engine.config import Config
from ringrift.engine.kernels import action_index, list_choices, new_scratch, write_planes
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import SEAT, WINNER, tables_for
from ringrift.train.data.replay import Referee
from ringrift.train.games.match import play_match
from ringrift.train.games.player import (
    ROLLOUTS_NAME,
    PolicyPlayer,
    Position,
    RolloutPlayer,
    baseline,
)
from tests.support.train.search import HashEvaluator, random_game_decisions


def positions(config: str, seed: int):
    tables, states = random_game_decisions(config, seed)
    referee = Referee(tables)
    return tables, [
        Position(s, referee.legal_moves(s), seed_rng(i), slot=i) for i, s in enumerate(states)
    ]


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
def test_policy_player_picks_highest_logit(config):
    tables, batch = positions(config, 3)
    evaluator, scratch = HashEvaluator(tables), new_scratch(tables)
    chosen = PolicyPlayer(tables, evaluator, slots=64).choose(batch)
    planes = np.zeros((tables.planes, tables.height, tables.width), np.float32)
    choices = np.zeros(tables.max_moves, np.int64)
    for position, move in zip(batch, chosen, strict=True):
        write_planes(tables, position.state, planes, scratch)
        logits, _ = evaluator.evaluate_one(planes)
        n = list_choices(tables, position.state, choices, scratch)
        choice_logits = {
            int(c): float(logits[action_index(tables, position.state, int(c))]) for c in choices[:n]
        }
        assert choice_logits[move] == max(choice_logits.values())
    small = PolicyPlayer(tables, evaluator, slots=5)
    assert small.choose(batch) == chosen
    assert small.evaluations == len(batch)


@pytest.mark.extended
def test_rollouts_do_not_depend_on_batching():
    tables, batch = positions("hex8_2p", 4)
    batch = batch[5:45:8]
    batched = RolloutPlayer(tables, 16).choose(batch)
    again = positions("hex8_2p", 4)[1][5:45:8]
    assert [RolloutPlayer(tables, 16).choose([p])[0] for p in again] == batched


@pytest.mark.extended
def test_rollouts_find_immediate_wins():
    won = 0
    for seed in range(10):
        tables, batch = positions("hex8_2p", seed)
        state = batch[-1].state
        mover = int(state[SEAT])
        move = RolloutPlayer(tables, 2 * len(batch[-1].legal)).choose(batch[-1:])[0]
        Referee(tables).play(state, move)
        won += int(state[WINNER]) == mover
    assert won >= 5


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "hex8_3p"])
def test_rollouts_beat_random_play(config):
    tables = tables_for(Config.parse(config))
    match = play_match(
        tables,
        RolloutPlayer(tables, 16),
        baseline(RANDOM_NAME, tables),
        seed=1,
        openings=12,
        stopping=lambda: False,
        progress=lambda done, decided: None,
    )
    assert match is not None
    assert sum(match.blocks) > 12 * (tables.players + 1) // 2


def test_rollout_baseline_is_found_by_name():
    assert isinstance(baseline(ROLLOUTS_NAME, tables_for(Config.parse("hex8_2p"))), RolloutPlayer)
