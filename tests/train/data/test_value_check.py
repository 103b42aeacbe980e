"""A shard whose search values contradict its outcomes is detected, and no healthy shard is."""

from dataclasses import replace

import pytest

from ringrift.train.data.shards import read_shard, write_shard
from ringrift.train.data.value_check import find_value_contradiction
from tests.support.shards import RELEASED_SHARD, invert_values


@pytest.mark.parametrize(("inverted", "is_faulty"), [(0, False), (5, False), (6, True), (8, True)])
def test_most_games_must_be_contradicted(tmp_path, inverted: int, is_faulty: bool) -> None:
    header, games = read_shard(RELEASED_SHARD)
    games = [*map(invert_values, games[:inverted]), *games[inverted:]]
    assert bool(find_value_contradiction(write_shard(tmp_path, header, games).path)) == is_faulty


def test_games_against_a_baseline_prove_nothing(tmp_path) -> None:
    header, games = read_shard(RELEASED_SHARD)
    games = [replace(invert_values(it), models=(*it.models, "heuristic-3")) for it in games]
    assert find_value_contradiction(write_shard(tmp_path, header, games).path) is None
