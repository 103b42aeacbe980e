"""Several threads train a small model as one does with the same micro-batches."""

import numpy as np
import pytest
import torch

from ringrift import builtin, read_shard
from ringrift.engine.config import Config
from ringrift.train.data.batches import BatchBuilder
from ringrift.train.data.dataset import build_dataset
from ringrift.train.network import initial_network
from ringrift.train.network.weights import load_weights
from ringrift.train.training import fused_threads
from ringrift.train.training.distributed import ProcessGroup
from ringrift.train.training.learner import Learner
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.wire.job import TrainingJob, Weights

HEX = Config.parse("hex8_2p")
CPU = ProcessGroup(0, 1, torch.device("cpu"))


@pytest.fixture(scope="module")
def shard(make_shard, tmp_path_factory):
    return make_shard(tmp_path_factory.mktemp("threads"), games=4)


@pytest.fixture(scope="module")
def builder(shard):
    return BatchBuilder(build_dataset(HEX, *read_shard(shard.path)))


def create_learner(threads, fine_tune=False):
    network = load_weights(builtin.get_model_path(HEX.name), HEX)[1]
    return Learner(network, CPU, "float32", fine_tune=fine_tune, threads=threads)


def split_batch(builder, parts):
    return [builder.build(rows, 1.0) for rows in np.array_split(np.arange(50), parts)]


@pytest.mark.parametrize("fine_tune", [False, True])
@pytest.mark.parametrize(("threads", "parts"), [(2, 2), (4, 3), (3, 1)])
def test_threads_compute_the_step_of_their_micro_batches(builder, threads, parts, fine_tune):
    alone, shared = (create_learner(count, fine_tune) for count in (1, threads))
    for learner in (alone, shared):
        learner.network.trunk.stem.norm.running_mean += 1  # as when a checkpoint is restored
    for _ in range(2):
        expected = alone.forward_backward(split_batch(builder, parts), learning=True)
        actual = shared.forward_backward(split_batch(builder, parts), learning=True)
    assert actual.sums == pytest.approx(expected.sums, rel=1e-4)
    torch.testing.assert_close(shared.optimizer.grad, alone.optimizer.grad, atol=1e-4, rtol=1e-3)


def test_running_statistics_are_those_of_the_first_thread(builder):
    alone, shared = map(create_learner, (1, 2))
    batches = split_batch(builder, 2)
    alone.forward_backward(batches[:1], learning=True)
    shared.forward_backward(batches, learning=True)
    torch.testing.assert_close(shared.network.state_dict(), alone.network.state_dict())


@pytest.mark.parametrize("failing", [0, 1])
def test_error_in_one_thread_is_raised(builder, monkeypatch, failing):
    batches = split_batch(builder, 2)
    compute = fused_threads.compute_fused_losses

    def fail_once(worker, batch, factors):
        if batch is batches[failing]:
            raise MemoryError
        return compute(worker, batch, factors)

    monkeypatch.setattr(fused_threads, "compute_fused_losses", fail_once)
    with pytest.raises(MemoryError):
        create_learner(2).forward_backward(batches, learning=True)


def test_network_whose_stem_needs_autograd_uses_one_thread():
    assert Learner(initial_network(HEX, 1, "tiny"), CPU, "float32", threads=4).threads == 1


def test_job_divides_each_step_among_its_threads_and_is_reproducible(shard, tmp_path, monkeypatch):
    sizes = set()
    run = fused_threads.FusedThreads.run

    def record(self, batches, *arguments):
        sizes.add(tuple(batch.rows for batch in batches))
        return run(self, batches, *arguments)

    monkeypatch.setattr(fused_threads.FusedThreads, "run", record)
    job = TrainingJob(
        config=HEX.name,
        run_id="1" * 32,
        out_dir=str(tmp_path),
        shards=(Weights(shard.sha256, str(shard.path)),),
        new_rows=256,
        batch_size=256,
        preset="scout",
        threads=8,
    )
    context = TrainingContext(lambda progress: None, lambda: False, group=CPU)
    assert train_model(job, context).sha256 == train_model(job, context).sha256
    assert sizes == {(86, 85, 85)}
