"""A job without a parent starts from its teacher."""

import hashlib
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch

from ringrift import builtin, read_shard
from ringrift.engine.config import CONFIGS, Config
from ringrift.train.data.batches import BatchBuilder
from ringrift.train.data.dataset import build_dataset
from ringrift.train.lookahead.features import new_lookahead_scratch
from ringrift.train.network import initial_network
from ringrift.train.network.inputs import pack_inputs
from ringrift.train.network.weights import WeightsInfo, load_weights, save_weights
from ringrift.train.training import imitation
from ringrift.train.training.new_networks import create_network
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.train.training.value_targets import choose_value_recipe
from ringrift.wire.job import TrainingJob, Weights
from tests.support.train.outputs import assert_same_outputs

HEX = Config.parse("hex8_2p")


def build_job(config, preset, **fields):
    path = builtin.get_model_path(config.name)
    teacher = Weights(hashlib.sha256(path.read_bytes()).hexdigest(), str(path))
    defaults = {"out_dir": "", "shards": (), "new_rows": 64, "max_reuse": 1.0}
    return TrainingJob(
        config=config.name, run_id="1" * 32, preset=preset, teacher=teacher, **defaults | fields
    )


def load_builtin(config):
    return load_weights(builtin.get_model_path(config.name), config)[1].eval()


@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
def test_larger_network_has_the_builtin_models_outputs(config):
    network, teacher = create_network(build_job(config, "scout64"), config)
    assert teacher is None
    assert network.architecture.channels == 64
    assert_same_outputs(load_builtin(config), network, config)


@pytest.mark.parametrize("config", ["hex8_3p", "square8_2p"])
@pytest.mark.parametrize("preset", ["v2", "v3"])
def test_gpu_network_makes_room_for_a_copy(config, preset):
    config = Config.parse(config)
    network, teacher = create_network(build_job(config, preset, lookahead=True), config)
    assert teacher is None
    assert_same_outputs(load_builtin(config), network, config)


@pytest.mark.parametrize(("preset", "lookahead"), [("tiny", False), ("v5", True)])
def test_other_network_gets_a_teacher_and_its_value_targets(preset, lookahead):
    network, teacher = create_network(build_job(HEX, preset, lookahead=lookahead), HEX)
    assert not teacher.training
    assert choose_value_recipe(network) == choose_value_recipe(teacher)


@pytest.fixture
def train(make_shard, tmp_path, monkeypatch):
    """Return a function that trains `scout` from a `scout64` teacher, which it cannot copy."""
    large = create_network(build_job(HEX, "scout64"), HEX).network
    info = WeightsInfo(config=HEX.name, architecture=large.architecture, parent=None, run_id="")
    teacher = save_weights(tmp_path, large, info)
    shard = make_shard(tmp_path, games=10)
    monkeypatch.setattr(imitation, "MAX_SAMPLES", 3_000)

    def run(stop=lambda: False, **fields):
        job = TrainingJob(
            config=HEX.name,
            run_id="1" * 32,
            out_dir=str(tmp_path / "out"),
            shards=(Weights(shard.sha256, str(shard.path)),),
            new_rows=64,
            max_reuse=2.0,
            preset="scout",
            lookahead_version=2,
            **{"teacher": Weights(teacher.sha256, str(teacher.path))} | fields,
        )
        return train_model(job, TrainingContext(lambda progress: None, stop))

    run.shard = shard.path
    run.teacher = teacher.sha256
    return run


@pytest.mark.extended
def test_imitation_approaches_the_teacher(train):
    data = build_dataset(HEX, *read_shard(train.shard))
    batch = BatchBuilder(data).build(np.arange(200), 1.0)
    expected = imitation.relabel_batch(load_builtin(HEX), HEX, batch)

    def measure_distance(result):
        student = load_weights(Path(result.path), HEX)[1].eval()
        actual = imitation.relabel_batch(student, HEX, batch)
        return float((actual.wins - expected.wins).abs().mean())

    result = train(fine_tune=True)
    assert measure_distance(result) < 0.7 * measure_distance(train(teacher=None))
    assert result.rows_drawn == 128
    assert load_weights(Path(result.path), HEX)[0].parent == train.teacher


def test_resumed_job_imitates_only_once(train, tmp_path, monkeypatch):
    monkeypatch.setattr(imitation, "MAX_SAMPLES", 128)
    expected = train().sha256
    relabeled = []
    relabel = imitation.relabel_batch
    monkeypatch.setattr(
        imitation, "relabel_batch", lambda *args: relabeled.append(1) or relabel(*args)
    )
    checkpoints = {"checkpoint_dir": str(tmp_path / "checkpoints")}
    assert train(lambda: len(relabeled) >= 1, **checkpoints) is None
    assert train(lambda: len(relabeled) >= 3, **checkpoints) is None
    assert train(**checkpoints).sha256 == expected
    assert len(relabeled) == 3


@pytest.mark.parametrize("preset", ["scout", "tiny"])
def test_teacher_labels_inputs_that_are_packed_for_a_gpu(make_shard, tmp_path, preset):
    config = Config.parse("hex8_3p")
    shard = make_shard(tmp_path, games=2, config=config.name)
    batch = BatchBuilder(build_dataset(config, *read_shard(shard.path))).build(np.arange(8), 1.0)
    teacher = initial_network(config, 1, preset).eval()
    packed = pack_inputs(new_lookahead_scratch(config), batch.planes.numpy())
    plain, for_gpu = (
        imitation.relabel_batch(teacher, config, it)
        for it in (batch, replace(batch, planes=torch.as_tensor(packed)))
    )
    torch.testing.assert_close(for_gpu.policy.policy, plain.policy.policy)
    assert not plain.policy.policy[~batch.policy.legal].any()
    assert torch.allclose(plain.ranks, torch.full_like(plain.ranks, 1 / 3))
