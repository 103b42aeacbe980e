"""A network as search uses it: numpy planes in, policy logits and utilities out, fast.

A small network on one thread of a processor is evaluated by kernels of our own, unless a check at
the start finds torch much faster. bfloat16 is used where it is both faster on this device and close
to float32 on this very network. What is tested is the CPU; CUDA (reduced precision, pinned
transfers, recorded batches) and MPS (float32) follow torch's documentation, and no machine of this
project's tests has either.
"""

import logging
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Literal, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from ringrift.engine.config import Config
from ringrift.train.base.cuda import GraphedForward
from ringrift.train.network import Network, Outputs, initial_network
from ringrift.train.network.folding import can_pack, fold_batch_norm, pack_weights
from ringrift.train.network.fused import FusedNetwork, can_fuse
from ringrift.train.network.weights import load_weights
from ringrift.train.search.tree import WIN_SHARE

Device = Literal["auto", "cpu", "cuda", "mps"]
Precision = Literal["auto", "float32", "bfloat16"]

_LARGEST_ERROR = 0.02
_CHECK_BATCH, _CHECK_BATCH_CUDA = 32, 512
_USUAL_CHOICES = 45
_CHECK_ROUNDS = 20
_CHECK_SECONDS = 0.5
_MUCH = 1.25
"""Of two that are about as fast the same one is taken every time, so that a seed gives the same
games."""


class EvaluatorError(ValueError):
    """A network that search cannot use: one sentence that says why."""


class DeviceError(ValueError):
    """A device that this machine or this build of torch does not have."""


def resolve_device(name: Device) -> torch.device:
    """The device of that name; "auto" takes CUDA, else MPS, else the CPU.

    Raises DeviceError when it is not there: a run asked to use a GPU must not crawl on without.
    """
    there = {"cuda": torch.cuda.is_available(), "mps": torch.backends.mps.is_available()}
    if name == "auto":
        name = "cuda" if there["cuda"] else "mps" if there["mps"] else "cpu"
    if not there.get(name, True):
        raise DeviceError(f"device is {name!r}, which torch does not find here; use 'cpu'.")
    return torch.device(name)


def has_native_bfloat16(device: torch.device) -> bool:
    """Whether this device computes in bfloat16 natively; elsewhere rounding costs time."""
    if device.type == "cuda":
        return torch.cuda.is_bf16_supported(including_emulation=False)
    known = torch.cpu.get_capabilities()
    return device.type == "cpu" and bool(known.get("avx512_bf16") or known.get("amx_bf16"))


_NO_MEMORY = ("out of memory", "_ALLOC_FAILED", "can't allocate memory")


def is_out_of_memory(error: RuntimeError) -> bool:
    """Whether a device had too little memory: MPS, cuDNN and the CPU say so in words only."""
    return isinstance(error, torch.OutOfMemoryError) or any(
        words in str(error) for words in _NO_MEMORY
    )


Forward = Callable[[Tensor], tuple[Tensor, Tensor]]


class BatchSplitter:
    """Hands a batch to `forward` whole, or in parts once its memory was too small for it.

    Each time it was, the largest part halves, with a line in the log, and stays so.
    """

    def __init__(self, forward: Forward) -> None:
        self._forward = forward
        self._largest: int | None = None

    def __call__(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        """`forward(planes)`. Raises what torch does if not even one position fits."""
        return self.run_in_chunks(len(planes), lambda part: self._forward(planes[part]))

    def run_in_chunks(
        self, rows: int, forward: Callable[[slice], tuple[Tensor, Tensor]]
    ) -> tuple[Tensor, Tensor]:
        """The same of another `forward`, which is told the part of `rows` positions to judge."""
        while True:
            size = min(rows, self._largest or rows)
            try:
                parts = [forward(slice(i, min(i + size, rows))) for i in range(0, rows, size)]
                if len(parts) == 1:
                    return parts[0]
                return torch.cat([part[0] for part in parts]), torch.cat(
                    [part[1] for part in parts]
                )
            except RuntimeError as error:
                if size <= 1 or not is_out_of_memory(error):
                    raise
                self._largest = size // 2
                logging.getLogger(__name__).warning(
                    "GPU memory is too small for %d positions at once; going on with %d.",
                    size,
                    self._largest,
                )


class Evaluator:
    """Judges positions of one config with one network, on the calling thread or torch's."""

    def __init__(
        self, network: Network, precision: Precision = "auto", device: Device = "auto"
    ) -> None:
        """Fold a copy of `network`; "auto" measures whether bfloat16 is faster and close enough.

        Raises EvaluatorError for a network that needs scalars, DeviceError for a missing device.
        """
        self.architecture = network.architecture
        if network.architecture.scalars:
            raise EvaluatorError(
                f"scalars is {network.architecture.scalars}; search hands a network planes alone, "
                "so use one with scalars=0."
            )
        # An outlook is the processor's work, and more than all that a card could take from it.
        place = resolve_device(
            "cpu" if device == "auto" and network.architecture.outlook else device
        )
        self._judge = _chosen(network, place, precision)
        self._fitting = BatchSplitter(self._judge)

    @property
    def is_fused(self) -> bool:
        """Whether it judges a few positions at a time, however many it is handed."""
        return isinstance(self._judge, _FusedJudge)

    @property
    def precision(self) -> str:
        """ "float32" or "bfloat16", as chosen."""
        return str(self._judge.dtype).removeprefix("torch.")

    def evaluate(
        self, planes: NDArray[np.float32]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """(logits, utilities) in float32, as `search.Evaluates` has them."""
        logits, values = self._fitting(torch.as_tensor(planes))
        return (
            cast(NDArray[np.float32], logits.numpy()),
            cast(NDArray[np.float32], values.numpy()),
        )

    def evaluate_wanted(
        self, planes: NDArray[np.float32], wanted: NDArray[np.int64]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """The same, as `search.EvaluatesWanted` has them."""
        # A subclass with an `evaluate` of its own expects that to be asked.
        if not isinstance(self._judge, _FusedJudge) or type(self) is not Evaluator:
            return self.evaluate(planes)
        logits, values = self._judge(torch.as_tensor(planes), wanted)
        return logits.numpy(), values.numpy()

    def start(self, given: Sequence[Tensor], wanted: Tensor) -> Callable[[], tuple[Tensor, Tensor]]:
        """Begin to judge all given; what this returns waits for wanted logits and all utilities.

        `given` are planes as for `evaluate`, to be left alone until then. `wanted` are places in
        the flat logits[B, actions], those of one position after those of another. Only a CUDA
        device works on its own meanwhile.
        """

        rows = sum(map(len, given))

        def forward(part: slice) -> tuple[Tensor, Tensor]:
            logits, values = self._judge.on_device(_rows(given, part))
            places = wanted
            if len(logits) < rows:
                first, last = part.start * logits.shape[1], part.stop * logits.shape[1]
                places = wanted[(wanted >= first) & (wanted < last)] - first
            return logits.take(places.to(logits.device, non_blocking=True)), values

        return _fetched(*self._fitting.run_in_chunks(rows, forward))


def _rows(given: Sequence[Tensor], part: slice) -> list[Tensor]:
    """The rows part.start..part.stop-1 of all that is given."""
    found, at = list[Tensor](), 0
    for each in given:
        rows = each[max(0, part.start - at) : max(0, part.stop - at)]
        at += len(each)
        if len(rows) > 0:
            found.append(rows)
    return found


def _fetched(logits: Tensor, values: Tensor) -> Callable[[], tuple[Tensor, Tensor]]:
    """Bring answers here; on CUDA behind what has been launched, not behind what will be."""
    if logits.device.type != "cuda":
        here = logits.cpu(), values.cpu()
        return lambda: here
    here = logits.to("cpu", non_blocking=True), values.to("cpu", non_blocking=True)
    arrived = torch.cuda.Event()
    arrived.record()

    def wait() -> tuple[Tensor, Tensor]:
        arrived.synchronize()
        return here

    return wait


class _Judge:
    """A folded network on its device: float32 planes[B, P, H, W] to float32 (logits, utilities)."""

    def __init__(self, network: Network, dtype: torch.dtype, device: torch.device) -> None:
        self.dtype = dtype
        self.device = device
        self._network = network.to(device)
        # What goes by way of the processor cannot be recorded.
        recorded = device.type == "cuda" and network.outlook is None
        self._forward = GraphedForward(self._outputs) if recorded else self._outputs

    def __call__(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        if self.device.type == "cuda":
            planes = planes.pin_memory()
        logits, values = self.on_device([planes])
        return logits.cpu(), values.cpu()

    def on_device(self, given: Sequence[Tensor]) -> tuple[Tensor, Tensor]:
        """The same for all given, left on the device."""
        with torch.inference_mode():
            here = [planes.to(self.device, non_blocking=True) for planes in given]
            planes = here[0] if len(here) == 1 else torch.cat(here)
            # Rounded first and reordered then: twice as fast as both at once.
            planes = planes.to(self.dtype).contiguous(memory_format=torch.channels_last)
            return self._forward(planes)

    def _outputs(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        outputs = self._network(planes)
        return outputs.policy.float(), utilities(outputs)


class _FusedJudge:
    """The same for a small network on this thread of the processor."""

    dtype = torch.float32
    device = torch.device("cpu")

    def __init__(self, network: Network) -> None:
        self._network = FusedNetwork(network)

    def __call__(
        self, planes: Tensor, wanted: NDArray[np.int64] | None = None
    ) -> tuple[Tensor, Tensor]:
        outputs = self._network(planes, wanted)
        return outputs.policy, utilities(outputs)

    def on_device(self, given: Sequence[Tensor]) -> tuple[Tensor, Tensor]:
        """The same for all given: the device is this processor."""
        return self(given[0] if len(given) == 1 else torch.cat(list(given)))


def utilities(outputs: Outputs) -> Tensor:
    """Each seat's utility float32[B, n] in [0, 1], relative to the mover.

    P(wins) for two seats; for more, 0.8 P(wins) + 0.2 (n - E[place]) / (n - 1), place 1 the best.
    """
    wins = torch.softmax(outputs.wins.float(), dim=1)
    if outputs.ranks is None:
        return wins
    n = wins.shape[1]
    worth = torch.linspace(1, 0, n, device=wins.device)
    places = torch.softmax(outputs.ranks.float(), 2) @ worth
    return WIN_SHARE * wins + (1 - WIN_SHARE) * places


def load_evaluator(
    config: Config,
    weights: Path | None,
    *,
    seed: int,
    sha256: str | None = None,
    precision: Precision = "auto",
    device: Device = "auto",
) -> Evaluator:
    """The evaluator of a weights file, or, without one, of the untrained network of `seed`.

    Raises WeightsError when the file is damaged or not of `config`; `sha256` is checked if given.
    Raises as `Evaluator` otherwise.
    """
    if weights is None:
        return Evaluator(initial_network(config, seed), precision, device)
    return Evaluator(load_weights(weights, config, sha256)[1], precision, device)


def _chosen(network: Network, device: torch.device, precision: Precision) -> _Judge | _FusedJudge:
    """Whatever judges fastest here, within the precision asked for."""
    fuses = device.type == "cpu" and precision != "bfloat16" and can_fuse(network.architecture)
    if fuses and network.architecture.outlook:  # noise does not say how long an outlook takes
        return _FusedJudge(fold_batch_norm(network))
    judge = _by_torch(network, device, precision)
    if not fuses or torch.get_num_threads() > 1:
        return judge
    fused = _FusedJudge(fold_batch_norm(network))
    as_searched = partial(fused, wanted=np.arange(_CHECK_BATCH * _USUAL_CHOICES))
    return judge if _faster(judge, as_searched, _noise(network), _MUCH) else fused


def _by_torch(network: Network, device: torch.device, precision: Precision) -> _Judge:
    """The network, rounded where that is asked for or worth it; MPS stays exact."""
    exact = _Judge(fold_batch_norm(network), torch.float32, device)
    if precision == "float32" or (precision == "auto" and not has_native_bfloat16(device)):
        return exact
    rounded = fold_batch_norm(network, torch.bfloat16)
    if device.type == "cpu" and can_pack():
        rounded = pack_weights(rounded)
    judge = _Judge(rounded, torch.bfloat16, device)
    return judge if precision == "bfloat16" or _worth_rounding(network, exact, judge) else exact


def _noise(network: Network, batch: int = _CHECK_BATCH) -> Tensor:
    """Planes of some positions that never were."""
    a = network.architecture
    noise = np.random.default_rng(0).random((batch, a.planes, a.height, a.width))
    return torch.as_tensor((noise < 0.2).astype(np.float32))


def _worth_rounding(network: Network, exact: _Judge, rounded: _Judge) -> bool:
    """Whether `rounded` is faster and gives no probability that is off by more than .02.

    Probabilities as search uses them: utilities, and a policy over as many actions as are legal at
    once.
    """
    # Of a few positions a card judges as fast in any precision.
    planes = _noise(network, _CHECK_BATCH_CUDA if exact.device.type == "cuda" else _CHECK_BATCH)
    logits, values = exact(planes)
    other_logits, other_values = rounded(planes)
    legal = slice(None, None, max(1, logits.shape[1] // _USUAL_CHOICES))
    policy = torch.softmax(logits[:, legal], 1)
    other_policy = torch.softmax(other_logits[:, legal], 1)
    error = max(
        float((policy - other_policy).abs().max()), float((values - other_values).abs().max())
    )
    return error <= _LARGEST_ERROR and _faster(rounded, exact, planes)


def _faster(one: _Judge, other: Forward, planes: Tensor, much: float = 1.0) -> bool:
    """By the shortest of some runs taken in turn, so that a busy moment does not decide."""
    # Time of the processor: on a busy machine the wall clock counts the others' work.
    clock = time.thread_time if one.device.type == "cpu" else time.perf_counter
    for judge in (one, other):
        judge(planes)  # the first time code is compiled, or loaded, and memory reserved
    best = [float("inf")] * 2
    begun = time.perf_counter()
    for _ in range(_CHECK_ROUNDS):
        for i, judge in enumerate((one, other)):
            start = clock()
            judge(planes)
            best[i] = min(best[i], clock() - start)
        if time.perf_counter() - begun > _CHECK_SECONDS:
            break
    return much * best[0] < best[1]
