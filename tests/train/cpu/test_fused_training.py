"""The fused CPU training step gives the same results as PyTorch's modules and optimizer."""

import copy
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace

import numpy as np
import pytest
import torch

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.cpu.tile import make_tile, select_tile
from ringrift.train.data.batches import Batch, PolicyTargets
from ringrift.train.network import Network
from ringrift.train.training.distributed import ProcessGroup
from ringrift.train.training.flat_optimizer import FlatAdamW
from ringrift.train.training.learner import Learner
from tests.support.train.networks import random_planes, randomized_network

CPU = ProcessGroup(0, 1, torch.device("cpu"))
SCOUT = {"channels": 32, "value_channels": 32, "stem": 1, "outlook": True}
HEADS = {"owner": True, "eliminations": True}
CHOICES = 9


@pytest.fixture(autouse=True)
def _one_thread():
    before = torch.get_num_threads()
    torch.set_num_threads(1)
    yield
    torch.set_num_threads(before)


def build_network(config: str, **changes) -> Network:
    """Return a network without zero weights, so that every layer has a gradient."""
    network = randomized_network(Config.parse(config), **changes)
    generator = torch.Generator().manual_seed(2)
    for parameter in network.parameters():
        parameter.data += 0.03 * torch.randn(parameter.shape, generator=generator)
    return network


def build_batch(config: str, network: Network, size: int, seed: int = 0) -> Batch:
    """Return random targets. The first sample has no policy, and the others have padded ones."""
    t, generator = tables_for(Config.parse(config)), torch.Generator().manual_seed(seed)

    def draw(*shape: int) -> torch.Tensor:
        return torch.rand(shape, generator=generator)

    legal = torch.arange(CHOICES) <= CHOICES * draw(size - 1, 1)
    policy = draw(size - 1, CHOICES) * legal
    actions = (t.actions * draw(size - 1, CHOICES)).long() * legal
    targets = PolicyTargets(
        torch.arange(1, size), actions, legal, policy / policy.sum(1, True), 0.5 + draw(size - 1)
    )
    return Batch(
        planes=torch.as_tensor(random_planes(network, size + seed)[seed:]),
        policy=targets,
        wins=draw(size, t.players).softmax(1),
        ranks=draw(size, t.players, t.players).softmax(2),
        owner=((1 + t.players) * draw(size, t.cells)).long(),
        eliminations=4 * draw(size, t.players) - 2,  # reaches both parts of the Huber loss
    )


def create_learners(network: Network, **options) -> tuple[Learner, Learner]:
    """Return a fused learner, and a float64 learner that uses PyTorch."""
    fused = Learner(copy.deepcopy(network), CPU, "float32", **options)
    plain = Learner(copy.deepcopy(network).double(), CPU, "float32", **options)
    assert isinstance(fused.optimizer, FlatAdamW)
    assert isinstance(plain.optimizer, torch.optim.AdamW)
    return fused, plain


def to_double(batch: Batch) -> Batch:
    return replace(batch, planes=batch.planes.double())


def compare_losses(fused: Learner, plain: Learner, batches: list[Batch], learning=True) -> None:
    found = fused.forward_backward(batches, learning)
    expected = plain.forward_backward([to_double(batch) for batch in batches], learning)
    assert found.counts == expected.counts
    assert found.sums == pytest.approx(expected.sums, rel=2e-4)
    assert found.loss == pytest.approx(expected.loss, rel=2e-4)


def compare_gradients(fused: Learner, plain: Learner) -> None:
    for name, parameter in plain.network.named_parameters():
        error = (fused.network.get_parameter(name).grad - parameter.grad).norm()
        # Rounding moves a few activations across the ReLU's threshold.
        assert error <= 0.01 * parameter.grad.norm() + 1e-6, name
    states = fused.network.state_dict(), plain.network.state_dict()
    torch.testing.assert_close(*states, rtol=5e-4, atol=5e-5, check_dtype=False)


@pytest.mark.extended
@pytest.mark.parametrize("fine_tune", [False, True])
@pytest.mark.parametrize(
    ("config", "changes", "size"),
    [
        ("hex8_2p", SCOUT | HEADS, 11),
        ("square8_3p", SCOUT | HEADS | {"channels": 28, "value_channels": 5}, 7),
        ("square19_2p", SCOUT, 4),
        ("hexagonal_4p", SCOUT | HEADS, 2),
        ("hex8_3p", HEADS | {"squeeze": 0}, 3),
        ("square8_2p", {"outlook": True}, 3),
    ],
)
def test_losses_gradients_and_statistics_match_pytorch(config, changes, size, fine_tune):
    network = build_network(config, **changes)
    fused, plain = create_learners(network, fine_tune=fine_tune)
    compare_losses(fused, plain, [build_batch(config, network, size)])
    compare_gradients(fused, plain)


@pytest.mark.slow
@pytest.mark.parametrize("size", [(4, 3, 8), (8, 2, 16)])
def test_other_tile_shapes_match_pytorch(instead, size):
    instead(select_tile, lambda _channels: make_tile(*size))
    network = build_network("square8_3p", **SCOUT | HEADS | {"channels": 40})
    fused, plain = create_learners(network)
    compare_losses(fused, plain, [build_batch("square8_3p", network, 7)])
    compare_gradients(fused, plain)


@pytest.mark.extended
def test_each_batch_norm_follows_its_own_mode():
    network = build_network("hex8_2p", **SCOUT)
    fused, plain = create_learners(network)
    batches = [build_batch("hex8_2p", network, 5)]
    compare_losses(fused, plain, batches)
    for learner in (fused, plain):
        learner.network.trunk.blocks[0].second.norm.eval()
    compare_losses(fused, plain, batches)
    compare_gradients(fused, plain)
    assert fused.network.trunk.blocks[0].second.norm.num_batches_tracked == 1


@pytest.mark.extended
def test_micro_batches_accumulate_even_without_policy_targets():
    network = build_network("square8_2p", **SCOUT, **HEADS)
    fused, plain = create_learners(network)
    batches = [build_batch("square8_2p", network, size, size) for size in (4, 1, 3)]
    compare_losses(fused, plain, batches)
    compare_gradients(fused, plain)
    compare_losses(fused, plain, batches, learning=False)
    assert not fused.optimizer.grad.any()


@dataclass(frozen=True)
class ThreadGroup(ProcessGroup):
    """One of two ranks that run in threads. The ranks share `meeting` and `values`."""

    meeting: threading.Barrier = field(default_factory=lambda: threading.Barrier(2, timeout=60))
    values: dict[int, torch.Tensor] = field(default_factory=dict)

    def all_reduce(self, tensors) -> None:
        for tensor in tensors:
            self.values[self.rank] = tensor.clone()
            self.meeting.wait()
            tensor.copy_(self.values[0] + self.values[1])
            self.meeting.wait()


def concatenate(first: Batch, second: Batch) -> Batch:
    def join(one, other) -> dict[str, torch.Tensor]:
        values = {name: getattr(one, name) for name in one.__slots__}
        tensors = {name: value for name, value in values.items() if torch.is_tensor(value)}
        return {name: torch.cat([value, getattr(other, name)]) for name, value in tensors.items()}

    shifted = replace(second.policy, rows=second.policy.rows + first.rows)
    return Batch(policy=PolicyTargets(**join(first.policy, shifted)), **join(first, second))


@pytest.mark.extended
@pytest.mark.parametrize("fine_tune", [False, True])
def test_two_ranks_match_pytorch_on_the_whole_batch(fine_tune):
    network = build_network("hex8_3p", **SCOUT, **HEADS)
    batches = [build_batch("hex8_3p", network, size, size) for size in (5, 4)]
    main = ThreadGroup(0, 2, CPU.device)
    groups = main, replace(main, rank=1)
    ranks = [Learner(copy.deepcopy(network), g, "float32", fine_tune=fine_tune) for g in groups]
    with ThreadPoolExecutor(2) as pool:
        losses = list(pool.map(lambda i: ranks[i].forward_backward([batches[i]], True), range(2)))
    plain = create_learners(network, fine_tune=fine_tune)[1]
    expected = plain.forward_backward([to_double(concatenate(*batches))], True)
    assert losses[0] == losses[1]
    assert losses[0].counts == expected.counts
    assert losses[0].sums == pytest.approx(expected.sums, rel=2e-4)
    assert torch.equal(ranks[0].optimizer.grad, ranks[1].optimizer.grad)
    for learner in ranks:
        compare_gradients(learner, plain)


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
def test_steps_match_pytorch_and_resume_from_its_state(config):
    network = build_network(config, **SCOUT, **HEADS)
    fused, plain = create_learners(network)
    for step in range(6):
        if step == 3:
            states = fused.tensors(), plain.tensors()
            fused, plain = create_learners(network)
            fused.restore(states[1], 8 * step)
            plain.restore(states[0], 8 * step)
        compare_losses(fused, plain, [build_batch(config, network, 8, step)])
        assert fused.step(1e-4, 8) and plain.step(1e-4, 8)
    found, expected = fused.tensors(), plain.tensors()
    assert found.keys() == expected.keys()
    for name, tensor in expected.items():
        start = network.state_dict()[name.partition("/")[2]]
        change = tensor - start if name.startswith(("network/", "average/")) else tensor
        # In a batch this small, one different ReLU or maximum changes a gradient by a few percent.
        assert (found[name] - tensor).double().norm() <= 0.05 * change.double().norm() + 1e-7, name
    batch = build_batch(config, network, 5)
    np.testing.assert_allclose(fused.validate(batch), plain.validate(to_double(batch)), rtol=1e-3)


@pytest.mark.parametrize("size", [0.01, 100.0])
def test_flat_optimizer_clips_and_decays_like_pytorch(size):
    generator = torch.Generator().manual_seed(0)
    flat = torch.randn(6, generator=generator)
    reference = flat.clone()
    ours = FlatAdamW([flat[:4], flat[4:]], flat, eps=1e-5, weight_decay=0.1)
    theirs = torch.optim.AdamW([reference], lr=0.1, eps=1e-5, weight_decay=0.1)
    for step in range(1, 5):
        reference.grad = step * size * torch.randn(6, generator=generator)
        ours.grad.copy_(reference.grad)
        assert ours.step(0.1, max_norm=4.0)
        torch.nn.utils.clip_grad_norm_([reference], 4.0)
        theirs.step()
    torch.testing.assert_close(flat, reference)
    ours.grad[0] = torch.nan
    assert not ours.step(0.1, max_norm=4.0)
    torch.testing.assert_close(flat, reference)


@pytest.mark.parametrize("changes", [{}, {"outlook": True}])
@pytest.mark.parametrize("positions", [[2, 0], []])
def test_wanted_logits_match_the_full_policy(changes, positions):
    config = Config.parse("hex8_3p")
    network, rows = randomized_network(config, **changes), torch.tensor(positions, dtype=torch.long)
    planes = torch.as_tensor(random_planes(network, 3))
    actions = torch.arange(0, tables_for(config).actions, 7).expand(len(rows), -1)
    torch.testing.assert_close(
        network(planes, wanted=(rows, actions)).policy,
        network(planes).policy[rows].gather(1, actions),
    )
