"""Losses, optimizer steps and weight averaging.

Each head has a cross-entropy or Huber loss. Sums and counts are tracked separately, so splitting a
batch across ranks or micro-batches does not change the total: the weighted sum of each head's mean
loss.

The averaged weights are published and used for play (Polyak averaging, as in KataGo). The raw
weights and optimizer state are saved in a separate file for the next training job.
"""

import copy
import math
from collections.abc import Callable, Generator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Any, Literal, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn
from torch.nn import functional
from torch.nn.parallel import DistributedDataParallel
from torch.optim.swa_utils import get_ema_multi_avg_fn

from ringrift.train.base.cuda import enable_tf32, upload
from ringrift.train.cpu.flat_state import flatten_state
from ringrift.train.cpu.fused_training import FusedTraining, can_fuse_training
from ringrift.train.cpu.training_buffers import has_sparse_stem
from ringrift.train.data.batches import Batch
from ringrift.train.network import Network, Outputs
from ringrift.train.training.distributed import ProcessGroup, synchronize_batch_norms
from ringrift.train.training.flat_optimizer import FlatAdamW
from ringrift.train.training.fused_losses import compute_fused_losses
from ringrift.train.training.fused_threads import FusedThreads

_LOSS_WEIGHTS = {
    # The policy and value heads start with equal weight (Silver et al. 2018). See `value_targets`.
    "policy": 1.0,
    "wins": 1.0,
    "ranks": 0.3,  # one distribution per seat; 20% of the utility with three or more players
    "owner": 0.5,  # mean over cells (KataGo uses 1.5 for a two-class mean over points)
    "eliminations": 0.5,  # Huber loss on fractions of the elimination threshold
}
TERMS, WEIGHTS = tuple(_LOSS_WEIGHTS), tuple(_LOSS_WEIGHTS.values())


def loss_counts(batch: Batch) -> Tensor:
    """Return each head's loss denominator: its number of samples, or cells for `owner`."""
    return torch.tensor(_count_targets(batch)).float()


def _count_targets(batch: Batch) -> list[int]:
    rows = batch.rows
    return [len(batch.policy.rows), rows, rows, batch.owner.numel(), rows]


def loss_sums(outputs: Outputs, batch: Batch, selected: bool = False) -> tuple[Tensor, Tensor]:
    """Return each head's summed loss and a mask of the heads that are present.

    Both are float32[len(TERMS)] and are 0 for missing heads. Cross entropies are in nats. If
    `selected`, `outputs.policy` holds only the logits of the batch's policy targets.
    """
    target = batch.policy
    logits = outputs.policy if selected else outputs.policy[target.rows].gather(1, target.actions)
    losses: tuple[tuple[Tensor | None, Callable[[Tensor, Batch], Tensor]], ...] = (
        (logits, _policy_loss),
        (outputs.wins, _value_loss),
        (outputs.ranks, _rank_loss),
        (outputs.owner, _ownership_loss),
        (outputs.eliminations, _elimination_loss),
    )
    zero = outputs.policy.new_zeros((), dtype=torch.float32)
    sums = [zero if out is None else loss(out.float(), batch) for out, loss in losses]
    present = torch.tensor([float(out is not None) for out, _ in losses])
    return torch.stack(sums), upload(present, outputs.policy.device)


def total_loss(sums: Tensor, counts: Tensor, weights: Sequence[float] = WEIGHTS) -> Tensor:
    """Return the weighted loss. `counts` may cover the global batch and `sums` a micro-batch."""
    factors = upload(torch.tensor(weights), sums.device)
    return (factors * sums / counts.clamp(min=1)).sum()


def _policy_loss(logits: Tensor, batch: Batch) -> Tensor:
    """Return the cross entropy of the logits [R, K] of the policy targets' actions."""
    target = batch.policy
    chosen = logits.masked_fill(~target.legal, -torch.inf)
    # The padding's log probability is -inf, and -inf * 0 would be NaN.
    log_policy = functional.log_softmax(chosen, 1).masked_fill(~target.legal, 0.0)
    return -(target.weight * (target.policy * log_policy).sum(1)).sum()


def sum_target_entropy(batch: Batch) -> float:
    """Return the summed policy loss of a model that predicts every target exactly."""
    target = batch.policy
    return max(0.0, -float(target.weight @ torch.xlogy(target.policy, target.policy).sum(1)))


def _value_loss(logits: Tensor, batch: Batch) -> Tensor:
    return -(batch.wins * functional.log_softmax(logits, 1)).sum()


def _rank_loss(logits: Tensor, batch: Batch) -> Tensor:
    """Return the rank cross entropy, averaged over seats."""
    return -(batch.ranks * functional.log_softmax(logits, 2)).sum() / logits.shape[1]


def _ownership_loss(logits: Tensor, batch: Batch) -> Tensor:
    return functional.cross_entropy(logits.flatten(0, 1), batch.owner.flatten(), reduction="sum")


def _elimination_loss(predicted: Tensor, batch: Batch) -> Tensor:
    """Return the Huber loss, averaged over seats."""
    return (
        functional.huber_loss(predicted, batch.eliminations, reduction="sum") / predicted.shape[1]
    )


# A loss this many standard deviations above the running mean is a spike.
SPIKE_DEVIATIONS = 5.0
# Training stops after this many consecutive spikes.
SEVERE_SPIKES = 3
_MONITOR_WINDOW_STEPS = 100
_MONITOR_WARMUP_STEPS = 50
_MIN_DEVIATION = 0.01  # fraction of the mean; avoids false spikes when the loss is nearly flat


@dataclass(slots=True)
class LossMonitor:
    """Running mean and variance of the loss over about 100 steps, excluding spikes."""

    mean: float = 0.0
    variance: float = 0.0
    steps: int = 0
    spikes: int = 0

    def detect_anomaly(self, loss: float) -> str | None:
        """Record a step's loss. Return a reason to stop training, or None."""
        if not math.isfinite(loss):
            return "the loss is not finite"
        deviation = max(math.sqrt(self.variance), _MIN_DEVIATION * abs(self.mean))
        bound = self.mean + SPIKE_DEVIATIONS * deviation
        if self.steps >= _MONITOR_WARMUP_STEPS and loss > bound:
            self.spikes += 1
            if self.spikes >= SEVERE_SPIKES:
                return (
                    f"the loss ({loss:.3f}) exceeded {bound:.3f} for {self.spikes} steps in a row"
                )
            return None
        self.spikes = 0
        share = max(1 / (self.steps + 1), 1 / _MONITOR_WINDOW_STEPS)
        delta = loss - self.mean
        self.mean += share * delta
        self.variance = (1 - share) * (self.variance + share * delta * delta)
        self.steps += 1
        return None


# Half-life of the weight average, in samples. It is shorter early in training, and longer in long
# jobs, where it is a fraction of the job up to a number of steps.
AVERAGE_HALF_LIFE_ROWS = 16_000
HALF_LIFE_JOB_FRACTION = 1 / 8
MAX_HALF_LIFE_STEPS = 1_000
EARLY_HALF_LIFE_FRACTION = 0.05  # fraction of the samples trained on so far
# Minimum length of a new optimizer's learning rate warm-up, in samples and in steps.
WARM_UP_ROWS, WARM_UP_STEPS = 2_048, 32
_WEIGHT_DECAY = 1e-4
_MAX_GRADIENT_NORM = 4.0
# Adam's epsilon is large enough to suppress gradients that consist only of rounding noise, such as
# the gradient of a bias shared by all policy logits.
_ADAM_EPSILON = 1e-5

Precision = Literal["float32", "bfloat16"]
_MOMENTS = ("exp_avg", "exp_avg_sq")


def choose_average_half_life(samples: int, batch_size: int) -> float:
    """Return the weight average's half-life, in samples, for a job that draws `samples`."""
    longer = min(HALF_LIFE_JOB_FRACTION * samples, MAX_HALF_LIFE_STEPS * batch_size)
    return max(AVERAGE_HALF_LIFE_ROWS, longer)


@dataclass(frozen=True, slots=True)
class StepLosses:
    """One step's loss sums and counts per head across all ranks, and the total `loss`."""

    sums: tuple[float, ...]
    counts: tuple[float, ...]
    loss: float


class Learner:
    """A network with its optimizer and averaged weights.

    `rows` counts the samples trained on since the optimizer was created. With bfloat16 precision,
    the forward pass uses autocast while weights and losses stay float32. With `fine_tune`,
    batch normalization uses the network's stored statistics and does not update them.

    Attributes:
        threads: The number of micro-batches that run concurrently, which is at most the argument
            of that name. Only the fused kernels of a `scout` network use more than one.
    """

    def __init__(
        self,
        network: Network,
        group: ProcessGroup,
        precision: Precision,
        *,
        fine_tune: bool = False,
        threads: int = 1,
    ) -> None:
        self.group = group
        self.average_half_life: float = AVERAGE_HALF_LIFE_ROWS
        if group.device.type == "cuda":
            enable_tf32()
        # PyTorch's type stubs lack the `memory_format` overload of `to`.
        moved = cast(Any, network).to(group.device, memory_format=torch.channels_last)
        self.network = cast(Network, moved)
        self.average = copy.deepcopy(self.network).requires_grad_(False).eval()
        synchronize_batch_norms(self.network, group)
        norms = [module for module in self.network.modules() if isinstance(module, nn.BatchNorm2d)]
        self._frozen_norms = norms if fine_tune else []
        self._parallel: DistributedDataParallel | None = None
        # Walking the modules on every step would add a tenth to a small network's training time.
        self._parameters = list(self.network.parameters())
        self._mode: bool | None = None
        self.threads = 1
        self._fused: FusedThreads | None = None
        self._fused_average: FusedTraining | None = None
        self.optimizer: torch.optim.Optimizer | FlatAdamW
        if precision == "float32" and can_fuse_training(self.network, group.device):
            averaged, raw = flatten_state(self.average), flatten_state(self.network)
            self.optimizer = FlatAdamW(
                self._parameters, raw.parameters, _ADAM_EPSILON, _WEIGHT_DECAY
            )
            all_reduce = group.all_reduce if group.size > 1 else None
            if group.size == 1 and has_sparse_stem(self.network):
                self.threads = threads
            self._fused = FusedThreads(self.network, raw, self.threads, all_reduce)
            self._fused_average = FusedTraining(self.average, averaged)
        else:
            averaged, raw = map(_parameters_and_buffers, (self.average, self.network))
            self.optimizer = torch.optim.AdamW(
                self._parameters, lr=0.0, eps=_ADAM_EPSILON, weight_decay=_WEIGHT_DECAY, fused=True
            )
        self._averaged_pairs = list(zip(averaged, raw, strict=True))
        self.rows = 0
        self.loss_weights = list(WEIGHTS)  # in the order of `TERMS`
        self._precision = precision

    def learning_rate(self, peak: float, rows: int, batch_size: int = 0) -> float:
        """Return the learning rate for a step of `rows` samples, with linear warm-up to `peak`.

        `batch_size` is the job's regular batch size. Only the last batch may be smaller.
        """
        return peak * min(1.0, (self.rows + rows) / max(WARM_UP_ROWS, WARM_UP_STEPS * batch_size))

    def forward_backward(self, batches: list[Batch], learning: bool) -> StepLosses:
        """Compute losses over one step's micro-batches, and gradients if `learning`.

        If `learning` is False, batch normalization statistics are not updated either.
        """
        if not learning == self._mode == self.network.training:  # walking the modules is slow
            self._mode = learning
            self.network.train(learning)
            for norm in self._frozen_norms:
                norm.eval()
        self.optimizer.zero_grad()
        if self._fused is not None:
            return self._forward_backward_fused(self._fused, batches, learning)
        counts = torch.stack([loss_counts(batch) for batch in batches]).sum(0)
        counts = upload(counts, self.group.device)
        self.group.all_reduce([counts])
        sums = torch.zeros_like(counts)
        present = torch.zeros_like(counts)
        for batch in batches:
            with self._select_model(learning, is_last=batch is batches[-1]) as model:
                with torch.set_grad_enabled(learning), self._autocast():
                    outputs = _predict_targets(model, batch)
                part, present = loss_sums(outputs, batch, selected=True)
                if learning:  # The ranks' gradients are averaged, but they need to be summed.
                    torch.autograd.backward(
                        total_loss(part, counts, self.loss_weights) * self.group.size
                    )
            sums += part.detach()
        self.group.all_reduce([sums])
        # Each read from a GPU waits for it, so read everything at once.
        *values, loss = _to_floats(
            torch.cat([sums, counts * present, total_loss(sums, counts, self.loss_weights)[None]])
        )
        return StepLosses(tuple(values[: len(TERMS)]), tuple(values[len(TERMS) :]), loss)

    def _forward_backward_fused(
        self, fused: FusedThreads, batches: list[Batch], learning: bool
    ) -> StepLosses:
        assert isinstance(self.optimizer, FlatAdamW)
        counts = np.zeros(len(TERMS))
        for batch in batches:
            counts += _count_targets(batch)
        self._all_reduce(counts)
        factors = np.array(self.loss_weights) / np.maximum(counts, 1)
        sums = fused.run(batches, factors, self.optimizer.grad if learning else None)
        self._all_reduce(sums)
        if learning:
            self.group.all_reduce([self.optimizer.grad])
        counts *= _list_present_heads(self.network)
        return StepLosses(tuple(sums.tolist()), tuple(counts.tolist()), float(factors @ sums))

    def _all_reduce(self, values: NDArray[np.float64]) -> None:
        if self.group.size > 1:
            self.group.all_reduce([torch.as_tensor(values)])

    @contextmanager
    def _select_model(self, learning: bool, *, is_last: bool) -> Generator[nn.Module]:
        """Yield the module for a micro-batch. Ranks combine gradients after a step's last one."""
        if self.group.size == 1 or not learning:
            yield self.network
            return
        if self._parallel is None:
            # All ranks load the same weights, and `GroupBatchNorm` keeps the buffers equal.
            self._parallel = DistributedDataParallel(
                self.network, forward_sync_buffers=False, init_sync=False
            )
        with nullcontext() if is_last else self._parallel.no_sync():
            yield self._parallel

    def step(self, rate: float, rows: int) -> bool:
        """Apply the gradients from `forward_backward`. Return False if they are not finite."""
        if isinstance(self.optimizer, FlatAdamW):
            if not self.optimizer.step(rate, _MAX_GRADIENT_NORM):
                return False
        else:
            norm = nn.utils.clip_grad_norm_(self._parameters, _MAX_GRADIENT_NORM)
            if not bool(torch.isfinite(norm)):
                return False
            for group in self.optimizer.param_groups:
                group["lr"] = rate
            self.optimizer.step()
        self.rows += rows
        self._update_average(rows)
        return True

    def validate(self, batch: Batch) -> NDArray[np.float64]:
        """Return the averaged model's loss sums and counts in eval mode, as [2, len(TERMS)]."""
        if self._fused is not None and self._fused_average is not None:
            self._fused.release_buffers()
            counts = np.array(_count_targets(batch)) * _list_present_heads(self.average)
            sums = compute_fused_losses(self._fused_average, batch, np.zeros(len(TERMS)))
            return np.stack([sums, counts])
        with torch.inference_mode(), self._autocast():
            sums, present = loss_sums(_predict_targets(self.average, batch), batch, selected=True)
        counts = upload(loss_counts(batch), present.device) * present
        return torch.stack([sums, counts]).cpu().double().numpy()

    def tensors(self) -> dict[str, Tensor]:
        """Return a CPU copy of the weights, averaged weights and optimizer state."""
        named = {f"network/{name}": t for name, t in self.network.state_dict().items()}
        named |= {f"average/{name}": t for name, t in self.average.state_dict().items()}
        for name, parameter in self.network.named_parameters():
            state = self.optimizer.state.get(parameter)
            if state:
                named |= {f"{moment}/{name}": state[moment] for moment in _MOMENTS}
                named[f"step/{name}"] = state["step"]
        return {name: tensor.detach().cpu().clone() for name, tensor in named.items()}

    def restore(self, tensors: dict[str, Tensor], rows: int) -> None:
        """Load the state returned by `tensors` after training on `rows` samples.

        Raises:
            KeyError, RuntimeError: The state is for a different architecture.
        """
        for part, module in (("network", self.network), ("average", self.average)):
            prefix = f"{part}/"
            own = {n.removeprefix(prefix): t for n, t in tensors.items() if n.startswith(prefix)}
            module.load_state_dict(own)
        self.optimizer.state.clear()
        for name, parameter in self.network.named_parameters():
            if f"step/{name}" in tensors:
                moments = {
                    moment: torch.empty_like(parameter, requires_grad=False).copy_(
                        tensors[f"{moment}/{name}"]
                    )
                    for moment in _MOMENTS
                }
                # The fused optimizer keeps its step count on the parameter's device.
                step = tensors[f"step/{name}"].to(parameter.device)
                self.optimizer.state[parameter] = {"step": step} | moments
        if isinstance(self.optimizer, FlatAdamW):
            self.optimizer.flatten_moments()
        self.rows = rows

    def _update_average(self, rows: int) -> None:
        half_life = min(self.average_half_life, EARLY_HALF_LIFE_FRACTION * self.rows)
        decay = 0.5 ** (rows / half_life)
        pairs = self._averaged_pairs
        if self._fused is not None:  # NumPy has less overhead for these three flat tensors
            *moving, (counters, raw_counters) = ((a.numpy(), b.numpy()) for a, b in pairs)
            for mean, raw in moving:
                mean += (1 - decay) * (raw - mean)
            counters[...] = raw_counters
            return
        moving = [pair for pair in pairs if pair[0].is_floating_point()]
        means, raw = map(list, zip(*moving, strict=True))
        get_ema_multi_avg_fn(decay)(means, raw, 0)
        for mean, tensor in pairs:
            if not mean.is_floating_point():
                mean.copy_(tensor)

    def _autocast(self) -> AbstractContextManager[object]:
        if self._precision == "bfloat16":
            return torch.autocast(self.group.device.type, torch.bfloat16)
        return nullcontext()


def _predict_targets(model: nn.Module, batch: Batch) -> Outputs:
    return model(batch.planes, auxiliary=True, wanted=(batch.policy.rows, batch.policy.actions))


def _list_present_heads(network: Network) -> list[bool]:
    a = network.architecture
    return [True, True, a.players > 2, a.owner, a.eliminations]


def _parameters_and_buffers(network: Network) -> list[Tensor]:
    return [*network.parameters(), *network.buffers()]


def _to_floats(tensor: Tensor) -> tuple[float, ...]:
    return tuple(cast(Any, tensor).tolist())
