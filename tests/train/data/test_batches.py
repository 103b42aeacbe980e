"""Batch construction and symmetry augmentation."""

from collections.abc import Callable

import numpy as np
import pytest
import torch

from ringrift.engine.config import Config
from ringrift.engine.kernels import (
    action_index,
    list_choices,
    new_scratch,
    transform_row,
    write_planes,
)
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.state import CELLS, PHASE, SEAT, STACK, TERRITORY_PROCESSING, Row, tables_for
from ringrift.train.data.batches import Batch, BatchBuilder
from ringrift.train.data.dataset import Dataset, build_dataset
from ringrift.train.data.shards import ShardFile, read_shard

MakeShard = Callable[..., ShardFile]


@pytest.fixture(scope="module", params=["hex8_2p", "square8_3p"])
def data(
    request: pytest.FixtureRequest, make_shard: MakeShard, tmp_path_factory: pytest.TempPathFactory
) -> Dataset:
    name: str = request.param
    shard = make_shard(tmp_path_factory.mktemp(name), name, games=6)
    header, games = read_shard(shard.path)
    return build_dataset(Config.parse(name), header, games)


def legal_action_indices(config: Config, s: Row) -> list[int]:
    t = tables_for(config)
    moves = np.zeros(t.max_moves, np.int64)
    n = list_choices(t, s, moves, new_scratch(t))
    return [int(action_index(t, s, int(move))) for move in moves[:n]]


@pytest.mark.extended
def test_unaugmented_batch_matches_records(data: Dataset):
    config = Config.parse(data.config)
    t, scratch = tables_for(config), new_scratch(tables_for(config))
    rows = np.arange(data.rows)
    batch = BatchBuilder(data).build(rows, root_share=0.0)
    planes = np.zeros((t.planes, t.height, t.width), np.float32)
    for index, row in enumerate(batch.policy.rows.tolist()):
        write_planes(t, data.states[row], planes, scratch)
        np.testing.assert_array_equal(batch.planes[row].numpy(), planes)
        legal = batch.policy.legal[index]
        assert batch.policy.actions[index][legal].tolist() == legal_action_indices(
            config, data.states[row]
        )
        recorded = data.policy[data.offsets[row] : data.offsets[row + 1]].astype(np.float64)
        expected = recorded / recorded.sum()
        np.testing.assert_allclose(batch.policy.policy[index][legal], expected, atol=1e-6)
        assert not batch.policy.policy[index][~legal].any()
    assert batch.policy.rows.tolist() == np.flatnonzero(data.full).tolist()


@pytest.mark.extended
def test_augmented_actions_match_transformed_position(data: Dataset):
    """Territory claims may use only the symmetries that preserve their rules."""
    config = Config.parse(data.config)
    t, y = tables_for(config), symmetries_for(config)
    batches = BatchBuilder(data)
    full = np.flatnonzero(data.full)[::3]
    claims = np.flatnonzero(data.full & (data.states[:, PHASE] == TERRITORY_PROCESSING))
    rows = np.concatenate([full, claims])
    transformed, planes = np.zeros(t.state_size, np.int16), np.zeros((t.planes, t.height, t.width))
    planes = planes.astype(np.float32)
    for k in range(batches.symmetries):
        batch = batches.build(rows, 0.0, np.full(len(rows), k))
        for index, row in enumerate(rows):
            candidates = [k] if y.exact[k] or row not in claims else np.flatnonzero(y.exact)
            legal = batch.policy.legal[index]
            actual = batch.policy.actions[index][legal].tolist()
            assert len(set(actual)) == len(actual)
            matches = 0
            for symmetry in candidates:
                transform_row(t, y, int(symmetry), data.states[row], transformed)
                write_planes(t, transformed, planes, new_scratch(t))
                if np.array_equal(planes, batch.planes[index].numpy()):
                    matches += sorted(legal_action_indices(config, transformed)) == sorted(actual)
            assert matches, (k, row)


@pytest.mark.extended
def test_targets_are_relative_to_player_to_move(data: Dataset):
    config = Config.parse(data.config)
    t, y = tables_for(config), symmetries_for(config)
    last = data.starts[1:] - 1
    symmetry = np.arange(len(last)) % len(y.exact)
    batch = BatchBuilder(data).build(last, 0.0, symmetry)
    for i, row in enumerate(last.tolist()):
        seat, game = int(data.states[row, SEAT]), int(data.game[row])
        owners = batch.owner[i].tolist()
        assert len(owners) == t.cells
        mover = data.owner[game] == 1 + seat
        assert owners.count(1) == mover.sum()
        if data.states[row, PHASE] != TERRITORY_PROCESSING:
            for cell in np.flatnonzero(mover):
                assert owners[y.cell[symmetry[i], cell]] == 1
        relative = [(seat + j) % t.players for j in range(t.players)]
        assert batch.wins[i].argmax() == relative.index(int(data.ranking[game].argmin()))
        np.testing.assert_allclose(batch.eliminations[i], data.eliminations[game][relative])
        assert batch.ranks[i].sum().item() == pytest.approx(t.players)
        ranks = (batch.ranks[i] * torch.arange(1, t.players + 1)).sum(1)
        assert ranks.argmin() == batch.wins[i].argmax()


def test_value_target_mixes_outcome_and_search_value(data: Dataset):
    later = np.full_like(data.later, 1 / data.later.shape[1])
    fields = {name: getattr(data, name) for name in Dataset.__dataclass_fields__}
    even = Dataset(**(fields | {"later": later}))
    wins = BatchBuilder(even).build(np.arange(20), root_share=0.3).wins
    players = wins.shape[1]
    np.testing.assert_allclose(wins.max(1).values, 0.7 + 0.3 / players, rtol=1e-6)
    np.testing.assert_allclose(wins.sum(1), 1, rtol=1e-6)


def test_batch_may_have_no_policy_targets(data: Dataset):
    batch: Batch = BatchBuilder(data).build(np.flatnonzero(~data.full)[:5], 0.0)
    assert batch.rows == 5
    assert len(batch.policy.rows) == 0
    assert batch.planes[:, : 13 * data.ranking.shape[1]].any()
    assert (data.states[:, CELLS:] >= STACK).any()
