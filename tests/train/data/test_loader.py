"""The memory-mapped window, its records and the batch loader."""

from contextlib import closing
from dataclasses import fields, replace
from itertools import count

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.extra.numpy import arrays

from ringrift.engine.config import Config
from ringrift.train.data import loader
from ringrift.train.data.batches import BatchBuilder
from ringrift.train.data.dataset import is_validation_game
from ringrift.train.data.kernels.records import (
    SampleArrays,
    decode_records,
    encode_records,
    max_encoded_words,
)
from ringrift.train.data.loader import BatchLoader, BatchPlan
from ringrift.train.data.sample_cache import classify_samples, export_path
from ringrift.train.data.sampling import draw_uniformly
from ringrift.train.data.window import open_window
from ringrift.wire.job import Weights
from tests.support.train.shards import shard_header

FIRST_HELD_OUT = next(
    n for n in count(16) if is_validation_game(shard_header("hex8_2p", n, 1).run_id, n)
)


def open_shards(directory, shards, config="hex8_2p", window_rows=10**6, note=pytest.fail):
    return open_window(
        directory, Config.parse(config), shards, window_rows=window_rows,
        progress=lambda *_: None, stop=lambda: False, note=note,
    )  # fmt: skip


@pytest.fixture(scope="module")
def shards(make_shard, tmp_path_factory):
    directory = tmp_path_factory.mktemp("shards")
    made = [make_shard(directory, first_game=first, games=8) for first in (0, 8, FIRST_HELD_OUT)]
    return [Weights(shard.sha256, str(shard.path)) for shard in made]


def assert_batches_equal(one, other):
    for a, b in ((one, other), (one.policy, other.policy)):
        for field in fields(a):
            if isinstance(value := getattr(a, field.name), torch.Tensor):
                torch.testing.assert_close(value, getattr(b, field.name), msg=field.name)


@pytest.mark.extended
@given(data=st.data(), width=st.integers(1, 40), sizes=st.lists(st.integers(0, 4), min_size=1))
def test_records_round_trip_and_detect_any_changed_word(data, width, sizes):
    template = data.draw(arrays(np.uint16, width))
    samples = SampleArrays(
        data.draw(arrays(np.uint16, (len(sizes), width))),
        np.cumsum([0, *sizes]),
        data.draw(arrays(np.int32, sum(sizes), elements=st.integers(0, 200_000))),
        data.draw(arrays(np.uint16, sum(sizes))),
    )
    words = np.zeros(max_encoded_words(samples), np.uint16)
    bounds, order = np.zeros(len(sizes) + 1, np.int64), np.arange(len(sizes))
    encode_records(samples, order, template, words, bounds)
    out = SampleArrays(*map(np.zeros_like, samples))
    assert decode_records(words, bounds, order, template, out, 0)
    assert all(map(np.array_equal, out, samples, strict=False))
    words[data.draw(st.integers(0, bounds[-1] - 1))] ^= data.draw(st.integers(1, 0xFFFF))
    assert not decode_records(words, bounds, order, template, out, 0)


@pytest.mark.extended
@pytest.mark.parametrize("window_rows", [10**6, 150])
def test_gathered_samples_equal_the_loaded_window(shards, tmp_path, window_rows):
    window = open_shards(tmp_path, shards, window_rows=window_rows)
    whole = window.read()
    by_kind = np.argsort(classify_samples(whole), kind="stable")
    assert window.counts == np.bincount(classify_samples(whole), minlength=3).tolist()
    samples = np.random.default_rng(0).permutation(window.rows)
    gathered, rows = window.gather(samples)
    assert_batches_equal(
        BatchBuilder(gathered).build(rows, 0.3), BatchBuilder(whole).build(by_kind[samples], 0.3)
    )


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_3p", "square8_2p"])
def test_stored_choices_are_transformed_like_generated_choices(make_shard, tmp_path, config):
    shard = make_shard(tmp_path, config, games=6)
    data = open_shards(tmp_path, [Weights(shard.sha256, str(shard.path))], config).read()
    stored, generated = BatchBuilder(data), BatchBuilder(replace(data, actions=None))
    for symmetry in range(stored.symmetries):
        arguments = np.arange(data.rows), 0.3, np.full(data.rows, symmetry)
        assert_batches_equal(stored.build(*arguments), generated.build(*arguments))


@pytest.mark.extended
def test_damaged_record_is_rebuilt_when_it_is_drawn(shards, tmp_path):
    samples = np.arange(open_shards(tmp_path, shards).rows)
    path, notes = export_path(tmp_path, shards[1]), []
    intact = path.read_bytes()
    path.write_bytes(intact[:-9] + bytes([intact[-9] ^ 1]) + intact[-8:])
    window = open_shards(tmp_path, shards, note=notes.append)
    assert notes == []
    window.gather(samples)
    assert len(notes) == 1 and path.read_bytes() == intact


@pytest.mark.extended
def test_open_window_survives_pruning_by_another_job(shards, tmp_path):
    window = open_shards(tmp_path, shards)
    for path in tmp_path.iterdir():
        path.unlink()
    assert window.gather(np.arange(window.rows))[0].rows == window.rows


def test_uniform_draw_visits_full_samples_evenly_and_cheap_samples_less():
    counts = np.bincount(draw_uniformly(100, 300, 1_300, seed=2), minlength=400)
    assert set(counts[:100]) == {10} and set(counts[100:]) == {1}
    assert draw_uniformly(10**12, 0, 5, seed=1).max() > 10**9


@pytest.mark.extended
@pytest.mark.parametrize("weighting", ["uniform", "late_game"])
def test_validation_games_are_never_drawn(shards, tmp_path, weighting):
    window = open_shards(tmp_path, shards)
    drawn = window.draw(20 * window.rows, weighting, {}, seed=1)
    assert len(window.validation_samples) > 0
    assert drawn.max() == window.validation_samples[0] - 1


@pytest.mark.extended
def test_prefetched_batches_equal_batches_built_on_request(shards, tmp_path, monkeypatch):
    monkeypatch.setattr(loader, "CHUNK_SAMPLES", 48)
    window = open_shards(tmp_path, shards)
    plan = BatchPlan(window.draw(150, "uniform", {}, seed=1), 16, 0.3, seed=2, rank=1, ranks=2)
    with closing(BatchLoader(window, plan, threads=3)) as prefetching:
        for step in range(plan.steps):
            parts = 1 if step < 4 else 2  # as after running out of memory
            expected = BatchLoader(window, plan).load(step, parts)
            for one, other in zip(prefetching.load(step, parts), expected, strict=True):
                assert_batches_equal(one, other)


def test_steps_cover_the_whole_plan_in_order(shards, tmp_path, monkeypatch):
    monkeypatch.setattr(loader, "CHUNK_SAMPLES", 48)
    window = open_shards(tmp_path, shards)
    plan = BatchPlan(window.draw(150, "uniform", {}, seed=1), 16, 0.3, seed=2)
    batches = BatchLoader(window, plan)
    loaded = torch.cat([batches.load(step)[0].eliminations for step in range(plan.steps)])
    data, rows = window.gather(plan.samples)
    # These targets depend on the game and the seat, but not on the symmetry.
    torch.testing.assert_close(loaded, BatchBuilder(data).build(rows, 0.3).eliminations)
    assert not torch.equal(loaded[:48], loaded[48:96])
