"""Determinism, exploration and recording of batched self-play games."""

import numpy as np
import pytest

from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.heuristic import HEURISTIC_NAME
from ringrift.engine.kernels import action_index, next_choice_for_move
from ringrift.engine.notation import format_move
from ringrift.engine.state import PART, SEAT, TURN, WINNER, new_state, tables_for
from ringrift.train.data.replay import Referee
from ringrift.train.data.shards import GameRecord
from ringrift.train.games.batch import Budgets, ExplorationSettings, GameBatch
from ringrift.train.search.search import Budget
from tests.support.train.search import ConstantEvaluator, HashEvaluator
from tests.support.train.selfplay import RUN, SMALL, comparable_fields

HEX8 = tables_for(Config.parse("hex8_2p"))


def make_batch(config: str, *, games: int, slots: int, budgets=SMALL, **exploration) -> GameBatch:
    tables = tables_for(Config.parse(config))
    return GameBatch(
        tables,
        HashEvaluator(tables),
        budgets,
        ExplorationSettings(**exploration),
        run_id=RUN,
        source="hash",
        games=games,
        slots=slots,
    )


def generate(config: str, *, games: int, slots: int, **changes) -> dict[int, GameRecord]:
    """Return finished games, keyed by start index."""
    batch = make_batch(config, games=games, slots=slots, **changes)
    found: dict[int, GameRecord] = {}
    while not batch.is_finished:
        for game in batch.step():
            assert game.number == len(found)
            found[game.opened] = game
    return found


@pytest.fixture(scope="module")
def five_games():
    return generate("hex8_2p", games=5, slots=3)


@pytest.mark.extended
def test_every_started_game_finishes(five_games):
    assert sorted(five_games) == [0, 1, 2, 3, 4]
    assert len({game.moves for game in five_games.values()}) == 5


@pytest.mark.extended
def test_games_do_not_depend_on_batch_size(five_games):
    other = generate("hex8_2p", games=3, slots=1)
    for opened, game in other.items():
        assert comparable_fields(game) == comparable_fields(five_games[opened])


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
def test_records_replay_step_by_step(config, five_games):
    """Records contain every move, and exactly the searched decisions with their choices."""
    tables = tables_for(Config.parse(config))
    games = five_games if config == "hex8_2p" else generate(config, games=2, slots=2)
    referee = Referee(tables)
    for game in games.values():
        assert game.models == ("hash",)
        state = new_state(tables)
        rows = list(game.rows)
        step = part = move = 0
        choices, played = referee.apply_forced_moves(state)
        while True:
            step += len(played)
            if len(choices) == 0:
                break
            if state[TURN] > game.opening_turns:
                row = rows.pop(0)
                assert (row.step, row.part) == (step, part)
                check_row(tables, state, choices, row)
            if state[PART] == 0:
                legal = referee.legal_moves(state).tolist()
                texts = [format_move(tables, state, code) for code in legal]
                move = legal[texts.index(game.moves[step])]
            choices, played = referee.play(state, next_choice_for_move(tables, state, move))
            part = 0 if played else part + 1
        assert step == len(game.moves)
        assert not rows
        assert state[WINNER] == game.winner
        assert game.ranking[game.winner] == 1


def check_row(tables, state, legal, row) -> None:
    # Utilities sum to 1 for the fake evaluator, and to the upper bound for terminal positions.
    assert 1 - 1e-5 <= row.root_value.sum() <= 0.8 + 0.1 * tables.players + 1e-5
    assert row.simulations == (6 if row.full else 2)
    if not row.full:
        assert len(row.actions) == len(row.policy) == len(row.visits) == 0
        return
    assert row.actions.tolist() == [action_index(tables, state, int(m)) for m in legal]
    assert row.policy.astype(np.float64).sum() == pytest.approx(1, abs=0.01)
    assert row.visits.sum() == 6


@pytest.mark.extended
def test_partly_chosen_move_is_repeated_after_resume():
    reference, index = next(
        (game, i)
        for game in generate("hex8_2p", games=24, slots=24).values()
        for i, row in enumerate(game.rows)
        if row.part > 0
    )
    first = make_batch("hex8_2p", games=reference.opened + 1, slots=reference.opened + 1)
    first.step()
    # Resume only the selected game, from before its first move.
    [wanted] = [game for game in first.unfinished() if game.opened == reference.opened]
    middle = make_batch("hex8_2p", games=1, slots=1)
    middle.resume_games([wanted])
    while middle.decisions < index:
        middle.step()
    [carried] = middle.unfinished()
    assert len(carried.rows) == index - reference.rows[index].part
    last = make_batch("hex8_2p", games=1, slots=1)
    last.resume_games([carried])
    [game] = [game for _ in range(10_000) if not last.is_finished for game in last.step()]
    assert comparable_fields(game) == comparable_fields(reference)


@pytest.mark.extended
@pytest.mark.parametrize(("share", "turns"), [(0.0, {0}), (1.0, {1, 2, 3, 4, 5, 6})])
def test_random_openings_last_whole_turns_and_are_not_searched(share, turns):
    games = generate("hex8_2p", games=8, slots=8, random_openings=share, opening_turns=3)
    assert {game.opening_turns for game in games.values()} <= turns
    assert all((game.rows[0].step > 0) == (share == 1) for game in games.values())


@pytest.mark.parametrize(
    ("temperature", "evaluator", "searched", "distinct"),
    [
        (0.0, ConstantEvaluator(HEX8, [0.5, 0.5]), 16, {1}),
        (1.0, ConstantEvaluator(HEX8, [0.5, 0.5]), 16, {4, 5, 6}),
        (1e-3, HashEvaluator(HEX8), 2, {1, 2}),  # depends on the random input symmetry
        (10.0, HashEvaluator(HEX8), 16, {4, 5, 6}),
    ],
)
def test_temperature_controls_first_move_diversity(temperature, evaluator, searched, distinct):
    """Cheap searches have no noise, so the variation comes from move sampling."""
    assert len(first_moves(evaluator, Budget(searched, searched), temperature)) in distinct


def test_only_visited_moves_are_sampled():
    even = ConstantEvaluator(HEX8, [0.5, 0.5])
    assert len(first_moves(even, Budget(2, 2), 1.0)) == 2


def first_moves(evaluator, cheap: Budget, temperature: float) -> set[str]:
    budgets = Budgets(full=cheap, cheap=cheap, full_fraction=1e-9)
    varied = ExplorationSettings(random_openings=0.0, sampled_turns=1, temperature=temperature)
    batch = GameBatch(HEX8, evaluator, budgets, varied, run_id=RUN, source="any", games=6, slots=6)
    started = []
    while len(started) < 6:
        batch.step()
        started = [game for game in batch.unfinished() if game.moves]
    return {game.moves[0] for game in started}


@pytest.mark.extended
def test_baseline_opponent_plays_one_seat():
    tables = tables_for(Config.parse("square8_3p"))
    games = generate(
        "square8_3p", games=8, slots=8, opponent=HEURISTIC_NAME, opponent_share=0.5
    ).values()
    with_baseline = [game for game in games if HEURISTIC_NAME in game.models]
    assert 1 <= len(with_baseline) < 8
    for game in games:
        seats = searched_seats(tables, game)
        assert len(seats) == (2 if game in with_baseline else 3)
        assert set(game.models) - {HEURISTIC_NAME} == {"hash"}
        assert {game.models[row.model] for row in game.rows} == {"hash"}


def searched_seats(tables, game: GameRecord) -> set[int]:
    referee, state, seats, steps = Referee(tables), new_state(tables), set(), set()
    steps = {row.step for row in game.rows}
    for step, text in enumerate(game.moves):
        if step in steps:
            seats.add(int(state[SEAT]))
        legal = referee.legal_moves(state).tolist()
        [code] = [c for c in legal if format_move(tables, state, c) == text]
        state = referee.format_moves(state, [code])[1]
    return seats


def test_unknown_opponent_is_rejected():
    with pytest.raises(ValueError, match=r"unknown-7"):
        make_batch("hex8_2p", games=1, slots=1, opponent="unknown-7", opponent_share=1.0)


@pytest.mark.extended
@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
def test_every_config_can_be_played(config):
    tables = tables_for(config)
    evaluator = ConstantEvaluator(tables, [1 / tables.players] * tables.players)
    batch = GameBatch(
        tables, evaluator, SMALL, ExplorationSettings(), run_id=RUN, source="flat", games=2, slots=2
    )
    for _ in range(60):
        batch.step()
    assert batch.decisions > 10


@pytest.mark.extended
def test_games_finish_when_every_move_is_sampled():
    """This includes positions where every visited choice is a proven loss with zero weight."""
    games = generate("hex8_2p", games=40, slots=40, sampled_turns=1000)
    assert len(games) == 40


def test_first_move_varies_between_games(five_games):
    assert len({game.moves[0] for game in five_games.values()}) >= 4
