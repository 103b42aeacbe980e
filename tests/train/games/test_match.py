"""Match determinism and scoring, including checks that injected bugs are detected."""

import pytest

from ringrift.engine.baselines import RANDOM_NAME
from ringrift.engine.config import Config
from ringrift.engine.heuristic import HEURISTIC_NAME
from ringrift.engine.state import tables_for
from ringrift.train.base.context import derive_seed
from ringrift.train.data.replay import winning_seat
from ringrift.train.games.match import play_match
from ringrift.train.games.player import SearchPlayer, baseline, match_budget
from ringrift.train.search.search import Budget
from tests.support.replacing import ObjectPatcher
from tests.support.train.search import HashEvaluator


def tables(config: str):
    return tables_for(Config.parse(config))


def searcher(config: str, slots: int = 64) -> SearchPlayer:
    t = tables(config)
    return SearchPlayer(t, HashEvaluator(t), Budget(4, 2), slots=slots)


def match(
    config: str, candidate, opponent, *, openings: int = 6, first: int = 0, seed: int = 3,
    rounds=10**9,
):  # fmt: skip
    polls = iter(range(10**9))
    reports = []
    result = play_match(
        tables(config),
        candidate,
        opponent,
        seed=seed,
        openings=openings,
        first_opening=first,
        stopping=lambda: next(polls) >= rounds,
        progress=lambda done, decisions: reports.append((done, decisions)),
    )
    return result, reports


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "hex8_3p"])
def test_deterministic_mirror_match_wins_once_per_block(config):
    """All rotations play the same game, so exactly one of them is a win."""
    result, _ = match(config, searcher(config), searcher(config))
    assert result.blocks == (1,) * 6
    assert result.distinct_openings == 6
    assert result.distinct_games <= 6
    assert "games are distinct; 90% are required" in str(result.invalid)


@pytest.mark.extended
def test_result_does_not_depend_on_batch_size():
    random = baseline(RANDOM_NAME, tables("hex8_2p"))
    wide, _ = match("hex8_2p", searcher("hex8_2p"), random)
    narrow, _ = match("hex8_2p", searcher("hex8_2p", slots=2), random)
    assert wide == narrow


@pytest.mark.extended
def test_split_match_equals_full_match():
    random = baseline(RANDOM_NAME, tables("hex8_2p"))
    player = searcher("hex8_2p")
    whole, _ = match("hex8_2p", player, random, openings=7)
    parts = [match("hex8_2p", player, random, openings=n, first=k)[0] for k, n in ((0, 3), (3, 4))]
    assert parts[0].openings + parts[1].openings == whole.openings
    assert parts[0].finals + parts[1].finals == whole.finals


def random_against_random():
    random = baseline(RANDOM_NAME, tables("hex8_2p"))
    return match("hex8_2p", random, random, openings=20)[0]


def assert_games_within_blocks_differ():
    result = random_against_random()
    assert result.invalid is None
    assert set(result.blocks) == {0, 1, 2}


def assert_stronger_player_wins(config: str, strong: str = HEURISTIC_NAME, weak: str = RANDOM_NAME):
    """Assert that the stronger player wins clearly, whichever player is the lone one."""
    t = tables(config)
    result, _ = match(config, baseline(strong, t), baseline(weak, t), openings=10)
    assert result.score.wins >= 0.7 * result.score.games
    assert result.distinct_games == result.score.games
    assert result.invalid is None
    result, _ = match(config, baseline(weak, t), baseline(strong, t), openings=10)
    assert result.score.wins <= 0.2 * result.score.games


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "hex8_3p"])
def test_stronger_player_wins_most_games(config):
    assert_stronger_player_wins(config)


@pytest.mark.extended
def test_games_within_a_block_differ():
    assert_games_within_blocks_differ()


@pytest.mark.extended
def test_shared_seed_across_rotations_is_detected(instead: ObjectPatcher):
    instead(
        derive_seed,
        lambda seed, label, *rest: derive_seed(
            seed, label, *rest[: 1 if label == "game" else None]
        ),
    )
    result = random_against_random()
    assert result.invalid is not None
    assert set(result.blocks) == {1}
    with pytest.raises(AssertionError):
        assert_games_within_blocks_differ()


class InvertedSeat(int):
    """A seat number that compares equal to every seat except itself."""

    __eq__ = int.__ne__
    __hash__ = int.__hash__


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "hex8_3p"])
@pytest.mark.parametrize("bug", ["players swapped", "winner off by one", "sign of the result"])
def test_strength_check_detects_wins_credited_to_wrong_player(config, bug, instead: ObjectPatcher):
    players = tables(config).players
    names = (HEURISTIC_NAME, RANDOM_NAME)
    if bug == "players swapped":
        names = names[::-1]
    elif bug == "winner off by one":
        instead(winning_seat, lambda state: (winning_seat(state) + 1) % players)
    else:
        instead(winning_seat, lambda state: InvertedSeat(winning_seat(state)))
    with pytest.raises(AssertionError):
        assert_stronger_player_wins(config, *names)


def test_final_progress_counts_all_games():
    t = tables("hex8_2p")
    random = baseline(RANDOM_NAME, t)
    _, reports = match("hex8_2p", random, random)
    assert reports[-1][0] == 12
    assert reports[-1][1] > 12 * 20


@pytest.mark.extended
def test_candidate_plays_copies_of_opponent():
    t = tables("hex8_3p")
    result, _ = match("hex8_3p", baseline(RANDOM_NAME, t), baseline(RANDOM_NAME, t), openings=20)
    assert 8 <= sum(result.blocks) <= 32  # a third of 60, three standard errors either way
    assert max(result.blocks) <= 3
    assert [len(block) for block in result.finals] == [3] * 20


@pytest.mark.extended
def test_stopped_match_returns_none():
    random = baseline(RANDOM_NAME, tables("hex8_2p"))
    assert match("hex8_2p", random, random, rounds=5)[0] is None


def test_unknown_baseline_is_rejected():
    with pytest.raises(ValueError, match=r"wizard.*random-1"):
        baseline("wizard", tables("hex8_2p"))


@pytest.mark.parametrize(("simulations", "considered"), [(2, 2), (32, 8), (64, 16), (800, 16)])
def test_root_move_count_is_a_quarter_of_simulation_count(simulations, considered):
    assert match_budget(simulations) == Budget(simulations, considered)


def test_budget_allows_zero_simulations_but_not_one():
    assert match_budget(0) is None
    with pytest.raises(ValueError, match="at least 2, got 1"):
        match_budget(1)


@pytest.mark.extended
def test_openings_won_before_the_later_seats_move_do_not_invalidate_a_match():
    t = tables("square8_3p")
    random, games_with_a_move = baseline(RANDOM_NAME, t), {}

    class Recorder:
        def choose(self, positions):
            games_with_a_move.update((id(each.rng), each.rng) for each in positions)
            return random.choose(positions)

    result, _ = match("square8_3p", Recorder(), baseline("heuristic-2", t), openings=12)
    assert len(games_with_a_move) <= 36 - 2
    assert result.distinct_games == 36
