"""A network in training: its losses, its running average, and the optimiser's memory of both.

There is one cross entropy or Huber loss a head, summed over its rows. Sums and counts are kept
apart, so that a batch may be split over processes or accumulated in parts and the loss is still the
same: the weighted sum over heads of (sum / count of all parts).

The average is what is published, evaluated and played with (Polyak averaging, as in KataGo); the
bare weights and the optimiser go on from fit to fit in a state file beside it.
"""

import copy
import math
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Any, Literal, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn
from torch.nn import functional
from torch.optim.swa_utils import get_ema_multi_avg_fn

from ringrift.train.data.batches import Batch
from ringrift.train.network import Network, Outputs
from ringrift.train.training.distributed import ProcessGroup, synchronize_batch_norms

_WEIGHT_OF = {
    # As in Silver et al. 2018; these two alone decide how the network plays.
    "policy": 1.0,
    "wins": 1.0,
    "ranks": 0.3,  # a distribution a seat; from three seats on it has a fifth of the utility
    "owner": 0.5,  # a mean over cells (KataGo: 1.5 for a mean over points on two classes)
    "eliminations": 0.5,  # a Huber loss of small numbers, shares of the threshold
}
TERMS, WEIGHTS = tuple(_WEIGHT_OF), tuple(_WEIGHT_OF.values())


def loss_counts(batch: Batch) -> Tensor:
    """float32[len(TERMS)] over how many each head's loss is a mean: rows, for `owner` cells."""
    rows = batch.rows
    cells = batch.owner.numel()
    return torch.tensor([len(batch.policy.rows), rows, rows, cells, rows]).float()


def loss_sums(outputs: Outputs, batch: Batch) -> tuple[Tensor, Tensor]:
    """(sums, present) float32[len(TERMS)]: each head's loss in nats added up over the batch, 0 for
    heads that are missing; and 1 for those that are there.
    """
    losses: tuple[tuple[Tensor | None, Callable[[Tensor, Batch], Tensor]], ...] = (
        (outputs.policy, _policy),
        (outputs.wins, _wins),
        (outputs.ranks, _ranks),
        (outputs.owner, _owner),
        (outputs.eliminations, _eliminations),
    )
    nothing = outputs.policy.new_zeros((), dtype=torch.float32)
    sums = [nothing if out is None else loss(out.float(), batch) for out, loss in losses]
    present = torch.tensor([float(out is not None) for out, _ in losses])
    return torch.stack(sums), present.to(outputs.policy.device)


def total_loss(sums: Tensor, counts: Tensor) -> Tensor:
    """The scalar to minimise; `counts` may be those of more rows than `sums` has."""
    weights = torch.tensor(WEIGHTS, dtype=torch.float32, device=sums.device)
    return (weights * sums / counts.clamp(min=1)).sum()


def _policy(logits: Tensor, batch: Batch) -> Tensor:
    """Cross entropy over the legal indices alone; the others' logits mean nothing."""
    target = batch.policy
    chosen = logits[target.rows].gather(1, target.actions).masked_fill(~target.legal, -torch.inf)
    # The padding's log probability is -inf, and -inf * 0 would be NaN.
    log_policy = functional.log_softmax(chosen, 1).masked_fill(~target.legal, 0.0)
    return -(target.weight * (target.policy * log_policy).sum(1)).sum()


def _wins(logits: Tensor, batch: Batch) -> Tensor:
    return -(batch.wins * functional.log_softmax(logits, 1)).sum()


def _ranks(logits: Tensor, batch: Batch) -> Tensor:
    """Mean over the seats."""
    return -(batch.ranks * functional.log_softmax(logits, 2)).sum() / logits.shape[1]


def _owner(logits: Tensor, batch: Batch) -> Tensor:
    return functional.cross_entropy(logits.flatten(0, 1), batch.owner.flatten(), reduction="sum")


def _eliminations(given: Tensor, batch: Batch) -> Tensor:
    """Mean over the seats."""
    return functional.huber_loss(given, batch.eliminations, reduction="sum") / given.shape[1]


# A loss this many standard deviations above the running mean is a spike.
SPIKE_DEVIATIONS = 5.0
# As many spikes in a row end the fit.
SEVERE_SPIKES = 3
_MEMORY_STEPS = 100
_FIRST_STEPS = 50
_LEAST_DEVIATION = 0.01  # of the mean: a loss that hardly varies must not make spikes of nothing


@dataclass(slots=True)
class LossMonitor:
    """Running mean and variance of the loss over about the last 100 steps, spikes left out."""

    mean: float = 0.0
    variance: float = 0.0
    steps: int = 0
    spikes: int = 0

    def detect_anomaly(self, loss: float) -> str | None:
        """Take in the loss of the next step; what is wrong with it, None while all is well."""
        if not math.isfinite(loss):
            return "the loss is not finite"
        deviation = max(math.sqrt(self.variance), _LEAST_DEVIATION * abs(self.mean))
        bound = self.mean + SPIKE_DEVIATIONS * deviation
        if self.steps >= _FIRST_STEPS and loss > bound:
            self.spikes += 1
            if self.spikes >= SEVERE_SPIKES:
                return f"the loss {loss:.3f} is above {bound:.3f} for {self.spikes} steps in a row"
            return None
        self.spikes = 0
        share = max(1 / (self.steps + 1), 1 / _MEMORY_STEPS)
        apart = loss - self.mean
        self.mean += share * apart
        self.variance = (1 - share) * (self.variance + share * apart * apart)
        self.steps += 1
        return None


# The average forgets half of what it was in so many rows, or sooner while training is young.
AVERAGE_HALF_LIFE_ROWS = 16_000
EARLY_HALF_LIFE_FRACTION = 0.05  # of the rows trained so far
# The rate rises over the first rows of a fresh optimiser, and over so many steps at least; it is
# constant from then on.
WARM_UP_ROWS, WARM_UP_STEPS = 2_048, 32
_WEIGHT_DECAY = 1e-4
_LARGEST_GRADIENT = 4.0
# Gradients that are nothing but rounding, as of a bias that all choices share, make no step.
_LEAST_GRADIENT = 1e-5

Precision = Literal["float32", "bfloat16"]
_MOMENTS = ("exp_avg", "exp_avg_sq")


@dataclass(frozen=True, slots=True)
class StepLosses:
    """What a step saw, of the whole team: per head of `TERMS` its loss summed, and of how
    many; `loss` is what was minimised.
    """

    sums: tuple[float, ...]
    counts: tuple[float, ...]
    loss: float


class Learner:
    """Takes training steps on one network; `rows` counts them since the optimiser was fresh.

    `precision` bfloat16 rounds what torch's autocast rounds; weights and losses stay float32.
    """

    def __init__(self, network: Network, team: ProcessGroup, precision: Precision) -> None:
        self.team = team
        # The stubs of torch know no `to` by memory format.
        moved = cast(Any, network).to(team.device, memory_format=torch.channels_last)
        self.network = cast(Network, moved)
        self.average = copy.deepcopy(self.network).requires_grad_(False).eval()
        synchronize_batch_norms(self.network, team)
        self.optimiser: torch.optim.Optimizer = torch.optim.AdamW(
            self.network.parameters(),
            lr=0.0,
            eps=_LEAST_GRADIENT,
            weight_decay=_WEIGHT_DECAY,
            fused=True,
        )
        self.rows = 0
        self._precision = precision

    def learning_rate(self, peak: float, rows: int, batch_size: int = 0) -> float:
        """Learning rate of the next step of `rows`: constant, after a rise of a fresh optimiser.

        All steps but the last of a fit have `batch_size` rows.
        """
        return peak * min(1.0, (self.rows + rows) / max(WARM_UP_ROWS, WARM_UP_STEPS * batch_size))

    def forward_backward(self, batches: list[Batch], learning: bool) -> StepLosses:
        """Losses of one step's batch, given in one or more parts; if `learning` also gradients.

        Without learning, batch norm gathers no statistics either.
        """
        self.network.train(learning)
        self.optimiser.zero_grad()
        counts = torch.stack([loss_counts(batch) for batch in batches]).sum(0).to(self.team.device)
        self.team.all_reduce([counts])
        sums = torch.zeros_like(counts)
        present = torch.zeros_like(counts)
        for batch in batches:
            with torch.set_grad_enabled(learning), self._autocast():
                outputs = self.network(batch.planes, auxiliary=True)
            part, present = loss_sums(outputs, batch)
            if learning:
                torch.autograd.backward(total_loss(part, counts))
            sums += part.detach()
        gradients = [p.grad for p in self.network.parameters() if p.grad is not None]
        self.team.all_reduce([sums, *gradients])
        loss = float(total_loss(sums, counts))
        return StepLosses(_numbers(sums), _numbers(counts * present), loss)

    def step(self, rate: float, rows: int) -> bool:
        """Step along the gradients of `look` over `rows`; False if they are not finite."""
        norm = nn.utils.clip_grad_norm_(self.network.parameters(), _LARGEST_GRADIENT)
        if not bool(torch.isfinite(norm)):
            return False
        for group in self.optimiser.param_groups:
            group["lr"] = rate
        self.optimiser.step()
        self.rows += rows
        self._average(rows)
        return True

    def validate(self, batch: Batch) -> NDArray[np.float64]:
        """[2, len(TERMS)]: sums and counts of the average's losses, as it would play."""
        with torch.inference_mode(), self._autocast():
            sums, present = loss_sums(self.average(batch.planes, auxiliary=True), batch)
        counts = loss_counts(batch).to(present.device) * present
        return torch.stack([sums, counts]).cpu().double().numpy()

    def tensors(self) -> dict[str, Tensor]:
        """All of it by name, on the CPU: what `restore` takes."""
        named = {f"network/{name}": t for name, t in self.network.state_dict().items()}
        named |= {f"average/{name}": t for name, t in self.average.state_dict().items()}
        for name, parameter in self.network.named_parameters():
            memory = self.optimiser.state.get(parameter)
            if memory:
                named |= {f"{moment}/{name}": memory[moment] for moment in _MOMENTS}
                named[f"step/{name}"] = memory["step"]
        return {name: tensor.detach().cpu().clone() for name, tensor in named.items()}

    def restore(self, tensors: dict[str, Tensor], rows: int) -> None:
        """Become the learner that gave `tensors` after `rows`; raises KeyError or RuntimeError when
        they are of another network.
        """
        for part, module in (("network", self.network), ("average", self.average)):
            prefix = f"{part}/"
            own = {n.removeprefix(prefix): t for n, t in tensors.items() if n.startswith(prefix)}
            module.load_state_dict(own)
        self.optimiser.state.clear()
        for name, parameter in self.network.named_parameters():
            if f"step/{name}" in tensors:
                moments = {
                    moment: torch.empty_like(parameter, requires_grad=False).copy_(
                        tensors[f"{moment}/{name}"]
                    )
                    for moment in _MOMENTS
                }
                # The fused optimiser of a GPU counts its steps there.
                step = tensors[f"step/{name}"].to(parameter.device)
                self.optimiser.state[parameter] = {"step": step} | moments
        self.rows = rows

    def _average(self, rows: int) -> None:
        half_life = min(AVERAGE_HALF_LIFE_ROWS, EARLY_HALF_LIFE_FRACTION * self.rows)
        pairs = list(zip(_state(self.average), _state(self.network), strict=True))
        moving = [pair for pair in pairs if pair[0].is_floating_point()]
        means, bare = map(list, zip(*moving, strict=True))
        get_ema_multi_avg_fn(0.5 ** (rows / half_life))(means, bare, 0)
        for mean, tensor in pairs:
            if not mean.is_floating_point():
                mean.copy_(tensor)

    def _autocast(self) -> AbstractContextManager[object]:
        if self._precision == "bfloat16":
            return torch.autocast(self.team.device.type, torch.bfloat16)
        return nullcontext()


def _state(network: Network) -> list[Tensor]:
    return [*network.parameters(), *network.buffers()]


def _numbers(tensor: Tensor) -> tuple[float, ...]:
    return tuple(cast(Any, tensor).tolist())
