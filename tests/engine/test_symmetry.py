"""Symmetries commute with the rules and the encoding, apart from documented exceptions."""

from collections import Counter
from collections.abc import Iterator

import numpy as np
import pytest

from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.kernels import (
    canonical_hash,
    position_hash,
)
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.moves import RECOVER_LINE, RECOVER_STRIKE, REGION, SLIDE, move_kind
from ringrift.engine.notation import format_state
from ringrift.engine.state import Row, Tables, tables_for
from tests.support.engine.games import (
    apply_choice,
    assert_symmetries_commute,
    get_choices,
    random_game,
    replay,
    subset_games,
    transform_position,
)

SMALL = [config for config in CONFIGS if config.board in ("square8", "hex8")]


def with_partial_recoveries(t: Tables, s: Row) -> Iterator[Row]:
    """Yield the position and each position with a recovery slide selected."""
    yield s
    for choice in get_choices(t, s):
        if move_kind(choice) == SLIDE:
            yield from with_partial_recoveries(t, apply_choice(t, s, choice))


@pytest.mark.parametrize("config", CONFIGS, ids=lambda c: c.name)
def test_symmetries_form_a_group(config: Config) -> None:
    y = symmetries_for(config)
    count = 12 if config.board_spec.is_hex else 8
    assert y.cell.shape == (count, config.board_spec.cells)
    elements = {tuple(row) for row in y.cell.tolist()}
    assert len(elements) == count
    assert all(tuple(a[b]) in elements for a in y.cell for b in y.cell)
    assert y.exact.sum() == (4 if config.board == "hex8" else count)
    assert y.exact[0] and y.cell[0].tolist() == list(range(config.board_spec.cells))


@pytest.mark.extended
@pytest.mark.parametrize("config", SMALL, ids=lambda c: c.name)
def test_symmetries_commute_with_random_moves(config: Config) -> None:
    t, y, seen = tables_for(config), symmetries_for(config), Counter[str]()
    for number, (s, legal) in enumerate(random_game(t, 3)):
        if legal and (number % 5 == 0 or any(move_kind(move) == REGION for move in legal)):
            assert_symmetries_commute(t, y, s, range(len(y.exact)), seen)
    assert seen["equal"] > 1_000
    assert seen["axis tie-break"] == 0


@pytest.mark.extended
@pytest.mark.parametrize("board", ["square19", "hexagonal"])
def test_symmetries_commute_with_moves_on_large_boards(board: str) -> None:
    config = Config.parse(f"{board}_2p")
    t, y, seen = tables_for(config), symmetries_for(config), Counter[str]()
    for number, (s, legal) in enumerate(random_game(t, 8)):
        if legal and number % 211 == 100:
            k = number % len(y.exact)
            assert_symmetries_commute(t, y, s, range(k, k + 1), seen)
    assert seen.keys() == {"equal"}


@pytest.mark.extended
def test_symmetries_commute_with_recoveries_and_regions() -> None:
    seen = Counter[str]()
    kinds = Counter[int]()
    for game in subset_games():
        if game["start"] == "recov":
            y = symmetries_for(Config(game["board"], game["players"]))
            for number, (t, s, legal, _) in enumerate(replay(game)):
                recovers = any(
                    RECOVER_LINE <= move_kind(m) <= RECOVER_STRIKE for m in legal.values()
                )
                if recovers and number % 3 == 0:
                    kinds.update(move_kind(move) for move in legal.values())
                    ks = range(number % 4, len(y.exact), 4)
                    for position in with_partial_recoveries(t, s):
                        assert_symmetries_commute(t, y, position, ks, seen)
    assert all(kinds[kind] > 0 for kind in range(RECOVER_LINE, RECOVER_STRIKE + 1))
    assert seen["equal"] > 1_000
    # This documented asymmetry must stay rare.
    assert seen["axis tie-break"] < seen["equal"] / 50


@pytest.mark.extended
@pytest.mark.parametrize("config", SMALL, ids=lambda c: c.name)
def test_hashes_are_equal_only_for_equal_positions(config: Config) -> None:
    t, texts, positions = tables_for(config), dict[int, str](), set[str]()
    for seed in range(3):
        for s, _ in random_game(t, seed):
            text = format_state(t, s)
            positions.add(text)
            assert texts.setdefault(int(position_hash(t, s)), text) == text
    assert len(texts) == len(positions) > 250


@pytest.mark.extended
def test_canonical_hash_is_invariant_under_exact_symmetries() -> None:
    for config in SMALL:
        t, y = tables_for(config), symmetries_for(config)
        found: dict[int, str] = {}
        for number, (s, _) in enumerate(random_game(t, 4)):
            if number % 20 == 0:
                images = [transform_position(t, y, k, s) for k in range(len(y.exact)) if y.exact[k]]
                spare = np.zeros_like(s)
                hashes = {int(canonical_hash(t, y, row, spare)) for row in images}
                assert len(hashes) == 1
                assert found.setdefault(hashes.pop(), format_state(t, s)) == format_state(t, s)
