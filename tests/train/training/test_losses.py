"""Each head's loss, checked against an independent implementation."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
import torch
from torch.nn import functional

from ringrift.engine.config import Config
from ringrift.train.data.batches import Batch, BatchBuilder
from ringrift.train.data.dataset import build_dataset
from ringrift.train.data.shards import ShardFile, read_shard
from ringrift.train.training.learner import (
    TERMS,
    WEIGHTS,
    Outputs,
    loss_counts,
    loss_sums,
    total_loss,
)

MakeShard = Callable[..., ShardFile]


@pytest.fixture(scope="module")
def batch(make_shard: MakeShard, tmp_path_factory: pytest.TempPathFactory) -> Batch:
    """Return a batch from three-player games."""
    file = make_shard(tmp_path_factory.mktemp("losses"), "hex8_3p", games=2)
    header, games = read_shard(file.path)
    data = build_dataset(Config.parse("hex8_3p"), header, games)
    return BatchBuilder(data).build(np.arange(40), root_share=0.3)


def random_outputs(batch: Batch, seed: int = 0) -> Outputs:
    """Return random outputs for every head."""
    torch.manual_seed(seed)
    b, h, w = len(batch.planes), *batch.planes.shape[2:]
    cells = batch.owner.shape[1]
    shapes = [(b, 74 * h * w), (b, 3), (b, 3, 3), (b, cells, 4), (b, 3)]
    return Outputs(*(torch.randn(shape, requires_grad=True) for shape in shapes))


@pytest.mark.extended
def test_head_losses_match_reference(batch: Batch):
    predicted = random_outputs(batch)
    sums, present = loss_sums(predicted, batch)
    counts = loss_counts(batch)
    assert present.tolist() == [1] * len(TERMS)
    assert (sums > 0).all()
    assert (counts > 0).all()
    assert (
        predicted.owner is not None
        and predicted.eliminations is not None
        and predicted.ranks is not None
    )
    wins = functional.cross_entropy(predicted.wins, batch.wins, reduction="sum")
    ranks = sum(
        functional.cross_entropy(predicted.ranks[:, seat], batch.ranks[:, seat], reduction="sum")
        for seat in range(3)
    )
    log_owner = predicted.owner.log_softmax(2).gather(2, batch.owner[:, :, None])
    expected = {
        "wins": wins,
        "ranks": ranks / 3,
        "owner": -log_owner.sum(),
        "eliminations": functional.smooth_l1_loss(
            predicted.eliminations, batch.eliminations, reduction="sum"
        )
        / 3,
    }
    for name, value in expected.items():
        assert sums[TERMS.index(name)].item() == pytest.approx(value.item(), rel=1e-4), name


def test_policy_loss_ignores_illegal_actions(batch: Batch):
    predicted, target = random_outputs(batch), batch.policy
    logits = predicted.policy
    expected = 0.0
    for i, row in enumerate(target.rows.tolist()):
        legal = target.actions[i][target.legal[i]]
        chosen = logits[row, legal].log_softmax(0)
        expected -= (target.policy[i][target.legal[i]] * chosen).sum().item()
    sums, _ = loss_sums(predicted, batch)
    assert sums[TERMS.index("policy")].item() == pytest.approx(expected, rel=1e-4)
    sums[TERMS.index("policy")].backward()
    assert logits.grad is not None
    reached = (logits.grad != 0).sum(1)
    assert reached[target.rows].tolist() == target.legal.sum(1).tolist()
    assert int(reached.sum()) == int(target.legal.sum())


def test_missing_heads_have_zero_loss(batch: Batch):
    predicted = random_outputs(batch)
    sums, present = loss_sums(Outputs(predicted.policy, predicted.wins, None), batch)
    assert sums[2:].tolist() == present[2:].tolist() == [0] * 3
    both = loss_sums(predicted, batch)[0]
    assert torch.equal(sums[:2], both[:2])


def test_micro_batch_losses_sum_to_total(batch: Batch):
    predicted = random_outputs(batch)
    sums, _ = loss_sums(predicted, batch)
    counts = loss_counts(batch)
    loss = total_loss(sums, counts)
    expected = sum(w * s.item() / c.item() for w, s, c in zip(WEIGHTS, sums, counts, strict=True))
    assert loss.item() == pytest.approx(expected, rel=1e-5)
    assert torch.isclose(total_loss(sums / 4, counts) * 4, loss)


def test_batch_without_policy_targets_has_no_policy_gradient(
    batch: Batch, make_shard: MakeShard, tmp_path: Path
):
    del batch
    header, games = read_shard(make_shard(tmp_path, games=1).path)
    data = build_dataset(Config.parse("hex8_2p"), header, games)
    cheap = BatchBuilder(data).build(np.flatnonzero(~data.full)[:3], root_share=0.0)
    predicted = Outputs(
        torch.randn(3, 5913, requires_grad=True), torch.randn(3, 2, requires_grad=True), None
    )
    sums, _ = loss_sums(predicted, cheap)
    loss = total_loss(sums, loss_counts(cheap))
    loss.backward()
    assert torch.isfinite(loss)
    assert predicted.policy.grad is not None and not predicted.policy.grad.any()
