"""Fast inference for search, from NumPy input planes to policy logits and utilities.

Small networks on one CPU thread use fused kernels, unless a startup benchmark finds PyTorch much
faster. bfloat16 is used if it is both faster on the device and accurate for the model. The CUDA
path has run only on a simulated device. MPS is untested and is used only on request.
"""

import copy
import logging
import math
import time
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, Literal, cast, get_args

import llvmlite.binding as llvm
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from ringrift.base.arguments import convert_arguments
from ringrift.base.forking import ForkSafeLock, PerProcess
from ringrift.engine.config import BOARDS, Config
from ringrift.engine.state import tables_for
from ringrift.train.base.cuda import MEMORY_RETRY_BATCHES, GraphedForward, upload
from ringrift.train.base.cuda import is_out_of_memory as is_out_of_memory
from ringrift.train.base.torch_state import default_torch_modes
from ringrift.train.data.positions import generate_positions
from ringrift.train.network import Network, Outputs, initial_network
from ringrift.train.network.features import new_lookahead_scratch
from ringrift.train.network.folding import can_pack, fold_batch_norm, pack_weights
from ringrift.train.network.fused import FusedNetwork, can_fuse
from ringrift.train.network.hex_winograd import use_winograd
from ringrift.train.network.inputs import pack_inputs, packed_size
from ringrift.train.network.scalars import needs_external_scalars
from ringrift.train.network.weights import load_weights
from ringrift.train.search.tree import WIN_SHARE
from ringrift.wire.presets import is_cpu_sized

Device = Literal["auto", "cpu", "cuda", "mps"]
Precision = Literal["auto", "float32", "bfloat16"]

_LOG = logging.getLogger(__name__)
MAX_BFLOAT16_ERROR = 0.02
_CHECK_BATCH, _CHECK_BATCH_CUDA = 32, 512
_USUAL_CHOICES = 45
_CHECK_ROUNDS = 20
_MIN_CHECK_ROUNDS = 3
_CLEAR_RATIO = 1.5
_CHECK_SECONDS = 0.5
_MIN_TORCH_SPEEDUP = 1.25
"""Minimum speedup at which PyTorch is preferred to the fused kernels.

The margin prevents timing noise from changing the backend, so seeded games stay reproducible.
"""


class EvaluatorError(ValueError):
    """A model cannot be used for search."""


class DeviceError(ValueError):
    """A device is not available on this machine or in this PyTorch build."""


def resolve_device(name: Device) -> torch.device:
    """Return the named device. "auto" is CUDA if it is available, and otherwise the CPU.

    Raises:
        DeviceError: The device is unavailable. An explicit GPU request never falls back to the CPU.
    """
    name = cast(Device, str(name))  # It may be a `torch.device`.
    if name not in get_args(Device):
        raise DeviceError(f"Unknown device {name!r}: expected {', '.join(get_args(Device))}.")
    if name == "cpu":
        return torch.device(name)  # Asking for CUDA would load its driver.
    available = {"cuda": torch.cuda.is_available(), "mps": torch.backends.mps.is_available()}
    if name == "auto":
        name = "cuda" if available["cuda"] else "cpu"
    if not available.get(name, True):
        raise DeviceError(f"Device {name!r} is not available to PyTorch. Use 'cpu'.")
    return torch.device(name)


def has_native_bfloat16(device: torch.device) -> bool:
    """Return whether the device supports bfloat16 without slow emulation."""
    if device.type == "cuda":
        return torch.cuda.is_bf16_supported(including_emulation=False)
    features = cast(Any, llvm).get_host_cpu_features()
    return device.type == "cpu" and bool(features.get("avx512bf16") or features.get("amx-bf16"))


Forward = Callable[[Tensor], tuple[Tensor, Tensor]]


class BatchSplitter:
    """Wrapper that splits batches into chunks when `forward` runs out of memory.

    Each failure logs a warning and halves the chunk size. Another process may hold the memory only
    temporarily, so whole batches are tried again later.
    """

    def __init__(self, forward: Forward) -> None:
        self._forward = forward
        self._chunk_size: int | None = None
        self._batches_until_retry = 0

    def __call__(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        """Return `forward(planes)`, re-raising the error if a single position does not fit."""
        return self.run_in_chunks(len(planes), lambda part: self._forward(planes[part]))

    def run_in_chunks(
        self, rows: int, forward: Callable[[slice], tuple[Tensor, Tensor]]
    ) -> tuple[Tensor, Tensor]:
        """Call `forward` on slices that cover `rows` positions, and concatenate the outputs."""
        if self._batches_until_retry:
            self._batches_until_retry -= 1
        else:
            self._chunk_size = None
        while True:
            size = min(rows, self._chunk_size or rows)
            try:
                parts = [forward(slice(i, min(i + size, rows))) for i in range(0, rows, size)]
                if len(parts) == 1:
                    return parts[0]
                return torch.cat([part[0] for part in parts]), torch.cat(
                    [part[1] for part in parts]
                )
            except RuntimeError as error:
                if size <= 1 or not is_out_of_memory(error):
                    self._batches_until_retry = 0
                    raise
                self._chunk_size = size // 2
                self._batches_until_retry = MEMORY_RETRY_BATCHES
                _LOG.warning(
                    "GPU out of memory with a batch of %d positions; retrying with %d.",
                    size,
                    self._chunk_size,
                )


@convert_arguments
class Evaluator:
    """A model prepared for inference. Use `load_evaluator` to create one from a file.

    Attributes:
        architecture: The model's architecture.
    """

    @default_torch_modes()
    def __init__(
        self,
        network: Network,
        precision: Precision = "auto",
        device: Device = "auto",
        *,
        graphs: bool = True,
    ) -> None:
        """Copy `network` and fold its batch normalization layers.

        Args:
            network: The model. It is not modified.
            precision: "float32", "bfloat16", or "auto" to use bfloat16 if a short benchmark finds
                it faster and accurate enough.
            device: "cpu", "cuda", "mps" or "auto". With "auto", `scout`-sized models use the CPU
                and other models prefer a GPU.
            graphs: Use CUDA graphs on a GPU.

        Raises:
            EvaluatorError: The model needs scalar inputs that it cannot derive.
            DeviceError: The device is unavailable.
        """
        a = self.architecture = network.architecture
        if needs_external_scalars(a):
            raise EvaluatorError(
                f"The model needs {a.scalars} scalar inputs, which search does not provide. Use a "
                "model with lookahead features or with scalars=0."
            )
        prefers_cpu = is_cpu_sized(a.blocks + a.attention, a.channels, lookahead=a.outlook)
        resolved = resolve_device("cpu" if device == "auto" and prefers_cpu else device)
        # Packed weights and CUDA graphs cannot be copied, and a fork can interrupt another thread's
        # batch. Each copy and each process therefore builds its own backend.
        self._create_backend = partial(
            _select_backend, copy.deepcopy(network).cpu(), resolved, graphs=graphs
        )
        self._backends = PerProcess[_TorchBackend | _FusedBackend]()
        self._splitters = PerProcess[BatchSplitter]()
        self._lock = ForkSafeLock()  # CUDA graphs reuse their buffers.
        backend = self._backends.get(partial(self._create_backend, precision))
        self._precision: Precision = cast(Precision, str(backend.dtype).removeprefix("torch."))
        if resolved.type == "cuda":
            _LOG.info("Inference on the GPU uses %s.", self.precision)

    @property
    def _backend(self) -> "_TorchBackend | _FusedBackend":
        return self._backends.get(lambda: self._create_backend(self._precision))

    @property
    def _splitter(self) -> BatchSplitter:
        return self._splitters.get(lambda: BatchSplitter(self._backend))

    @property
    def is_fused(self) -> bool:
        """Whether inference uses the fused CPU kernels, which gain nothing from large batches."""
        return isinstance(self._backend, _FusedBackend)

    @property
    def precision(self) -> str:
        """The precision in use, either "float32" or "bfloat16"."""
        return self._precision

    @default_torch_modes()
    def evaluate(
        self, planes: NDArray[np.float32]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Evaluate a batch of positions.

        Args:
            planes: Encoded positions, float32[B, planes, height, width] with B >= 1.

        Returns:
            Unmasked policy logits float32[B, actions] and utilities float32[B, players]. Utilities
            are in [0, 1], and index 0 is the player to move.

        Raises:
            RuntimeError: The device does not have enough memory for a single position.
        """
        with self._lock:
            logits, values = self._splitter(torch.as_tensor(np.asarray(planes, np.float32)))
        return (
            cast(NDArray[np.float32], logits.numpy()),
            cast(NDArray[np.float32], values.numpy()),
        )

    def evaluate_wanted(
        self, planes: NDArray[np.float32], wanted: NDArray[np.int64]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Evaluate a batch, skipping unneeded logits where possible.

        Args:
            planes: Encoded positions, as for `evaluate`.
            wanted: Indices into the flattened [B, actions] logits, ordered by position.

        Returns:
            The same arrays as `evaluate`. Logits outside `wanted` are unspecified.
        """
        # Do not bypass a subclass's `evaluate` override.
        if not isinstance(self._backend, _FusedBackend) or type(self) is not Evaluator:
            return self.evaluate(planes)
        return self._backend.evaluate(np.asarray(planes, np.float32), np.asarray(wanted, np.int64))

    @default_torch_modes()
    def start(self, given: Sequence[Tensor], wanted: Tensor) -> Callable[[], tuple[Tensor, Tensor]]:
        """Start evaluating several inputs as one batch. This is asynchronous only on CUDA.

        Args:
            given: Tensors of encoded positions, either all as planes or all from `pack_inputs`.
                Do not modify them until the result is ready.
            wanted: Indices into the flattened [B, actions] logits, ordered by position.

        Returns:
            A function that waits for the requested logits and all utilities, and returns them.
        """

        rows = sum(map(len, given))

        def forward(part: slice) -> tuple[Tensor, Tensor]:
            logits, values = self._backend.on_device(_slice_inputs(given, part))
            places = wanted
            if len(logits) < rows:
                first, last = part.start * logits.shape[1], part.stop * logits.shape[1]
                places = wanted[(wanted >= first) & (wanted < last)] - first
            return logits.take(upload(places, logits.device)), values

        with self._lock:
            return _copy_to_host(*self._splitter.run_in_chunks(rows, forward))


def _slice_inputs(inputs: Sequence[Tensor], part: slice) -> list[Tensor]:
    """Slice a sequence of tensors as if they were concatenated."""
    found, at = list[Tensor](), 0
    for each in inputs:
        rows = each[max(0, part.start - at) : max(0, part.stop - at)]
        at += len(each)
        if len(rows) > 0:
            found.append(rows)
    return found


def _copy_to_host(logits: Tensor, values: Tensor) -> Callable[[], tuple[Tensor, Tensor]]:
    """Start copying outputs to the CPU, and return a function that waits for only that copy."""
    if logits.device.type != "cuda":
        on_host = logits.cpu(), values.cpu()
        return lambda: on_host
    on_host = logits.to("cpu", non_blocking=True), values.to("cpu", non_blocking=True)
    arrived = torch.cuda.Event()
    arrived.record()

    def wait() -> tuple[Tensor, Tensor]:
        arrived.synchronize()
        return on_host

    return wait


class _TorchBackend:
    """PyTorch inference from float32 planes or packed positions to float32 (logits, utilities)."""

    def __init__(
        self, network: Network, dtype: torch.dtype, device: torch.device, graphs: bool = True
    ) -> None:
        self.dtype = dtype
        self.device = device
        self._lookahead = network.outlook
        # A bound method would form a reference cycle that keeps an evicted model on the GPU.
        forward = partial(_compute_outputs, network.to(device))
        self._forward = GraphedForward(forward) if graphs and device.type == "cuda" else forward

    def __call__(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        logits, values = self.on_device([upload(self._add_features(planes), self.device)])
        return logits.cpu(), values.cpu()

    def on_device(self, inputs: Sequence[Tensor]) -> tuple[Tensor, Tensor]:
        """Evaluate the concatenated inputs and leave the outputs on the device."""
        with torch.inference_mode():
            tensors = [
                self._add_features(each).to(self.device, non_blocking=True) for each in inputs
            ]
            planes = (tensors[0] if len(tensors) == 1 else torch.cat(tensors)).to(self.dtype)
            # Casting before changing the layout is twice as fast as doing both in one call.
            if planes.dim() == 4:
                planes = planes.contiguous(memory_format=torch.channels_last)
            return self._forward(planes)

    def _add_features(self, planes: Tensor) -> Tensor:
        """Pack planes with their lookahead features, if the model needs them."""
        if self._lookahead is None or planes.dim() == 2:
            return planes
        scratch = self._lookahead.new_scratch()
        return torch.as_tensor(pack_inputs(scratch, planes.numpy()))


def _compute_outputs(network: Network, planes: Tensor) -> tuple[Tensor, Tensor]:
    outputs = network(planes)
    return outputs.policy.float(), utilities(outputs)


class _FusedBackend:
    """Single-threaded CPU inference with fused kernels, for small networks."""

    dtype = torch.float32
    device = torch.device("cpu")

    def __init__(self, network: Network) -> None:
        self._network, a = FusedNetwork(network), network.architecture
        self._shape = (a.planes, a.height, a.width)

    def __call__(
        self, planes: Tensor, wanted: NDArray[np.int64] | None = None
    ) -> tuple[Tensor, Tensor]:
        if planes.dim() == 2:  # The kernels compute their own features from the packed planes.
            planes = planes[:, : math.prod(self._shape)].reshape(-1, *self._shape)
        logits, values = self.evaluate(planes.numpy(), wanted)
        return torch.as_tensor(logits), torch.as_tensor(values)

    def evaluate(
        self, planes: NDArray[np.float32], wanted: NDArray[np.int64] | None
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Evaluate planes without converting them to tensors."""
        return self._network.evaluate(planes, wanted, WIN_SHARE)

    def on_device(self, inputs: Sequence[Tensor]) -> tuple[Tensor, Tensor]:
        """Evaluate the concatenated inputs on the CPU."""
        return self(inputs[0] if len(inputs) == 1 else torch.cat(list(inputs)))


def utilities(outputs: Outputs) -> Tensor:
    """Compute utilities float32[B, n] in [0, 1], relative to the player to move.

    The utility is P(win) for two players, and 0.8 P(win) + 0.2 (n - E[rank]) / (n - 1) for more,
    where rank 1 is best.
    """
    wins = torch.softmax(outputs.wins.float(), dim=1)
    if outputs.ranks is None:
        return wins
    n = wins.shape[1]
    rank_values = torch.linspace(1, 0, n, device=wins.device)
    places = torch.softmax(outputs.ranks.float(), 2) @ rank_values
    return WIN_SHARE * wins + (1 - WIN_SHARE) * places


@convert_arguments
def load_evaluator(
    config: Config,
    weights: Path | None,
    *,
    seed: int,
    sha256: str | None = None,
    precision: Precision = "auto",
    device: Device = "auto",
    graphs: bool = True,
) -> Evaluator:
    """Load a model for inference.

    Args:
        config: The game configuration.
        weights: Path to a `.safetensors` file, or None for an untrained model.
        seed: Random seed for the untrained model. Ignored if `weights` is given.
        sha256: Expected hash of the file, if known.
        precision: "float32", "bfloat16" or "auto"; see `Evaluator`.
        device: "cpu", "cuda", "mps" or "auto"; see `Evaluator`.
        graphs: Use CUDA graphs on a GPU.

    Returns:
        An evaluator for the model.

    Raises:
        WeightsError: The file is unreadable, damaged or for another configuration.
        EvaluatorError: The model needs scalar inputs.
        DeviceError: The device is unavailable.
    """
    if weights is None:
        return Evaluator(initial_network(config, seed), precision, device, graphs=graphs)
    return Evaluator(load_weights(weights, config, sha256)[1], precision, device, graphs=graphs)


@default_torch_modes()
def _select_backend(
    network: Network, device: torch.device, precision: Precision, graphs: bool = True
) -> _TorchBackend | _FusedBackend:
    """Return the fastest backend for the device and requested precision."""
    fuses = device.type == "cpu" and precision != "bfloat16" and can_fuse(network.architecture)
    if fuses and network.architecture.outlook:  # random inputs cannot benchmark lookahead
        return _FusedBackend(fold_batch_norm(network))
    backend = _create_torch_backend(network, device, precision, graphs)
    if not fuses or torch.get_num_threads() > 1:
        return backend
    fused = _FusedBackend(fold_batch_norm(network))
    as_searched = partial(fused, wanted=np.arange(_CHECK_BATCH * _USUAL_CHOICES))
    return (
        backend
        if _is_faster(backend, as_searched, _random_planes(network), _MIN_TORCH_SPEEDUP)
        else fused
    )


def _create_torch_backend(
    network: Network, device: torch.device, precision: Precision, graphs: bool = True
) -> _TorchBackend:
    """Create a PyTorch backend, using bfloat16 if it is requested or beneficial."""
    folded = fold_batch_norm(network)
    if device.type == "cpu":
        folded = use_winograd(folded)
    exact = _TorchBackend(folded, torch.float32, device, graphs)
    if precision == "float32" or (precision == "auto" and not has_native_bfloat16(device)):
        return exact
    rounded = fold_batch_norm(network, torch.bfloat16)
    if device.type == "cpu" and can_pack():
        rounded = pack_weights(rounded)
    backend = _TorchBackend(rounded, torch.bfloat16, device, graphs)
    return (
        backend
        if precision == "bfloat16" or _should_use_bfloat16(network, exact, backend)
        else exact
    )


def _random_planes(network: Network, batch: int = _CHECK_BATCH) -> Tensor:
    """Return synthetic inputs for benchmarking."""
    a = network.architecture
    shape = (a.planes, a.height, a.width)
    if network.outlook is not None:
        shape = (packed_size(tables_for(network.outlook.config)),)
    noise = np.random.default_rng(0).random((batch, *shape))
    return torch.as_tensor((noise < 0.2).astype(np.float32))


@lru_cache(maxsize=4)  # The largest board needs 80 MB, and over a second to generate.
def _encode_positions(config: Config, count: int, packed: bool) -> Tensor:
    planes = generate_positions(config, count)
    if not packed:
        return planes
    return torch.as_tensor(pack_inputs(new_lookahead_scratch(config), planes.numpy()))


def _build_check_inputs(network: Network, device: torch.device) -> Tensor:
    """Return game positions. On random inputs, a trained model's rounding error is much larger."""
    # On a GPU, small batches take the same time at any precision.
    count = _CHECK_BATCH_CUDA if device.type == "cuda" else _CHECK_BATCH
    a = network.architecture
    for board in BOARDS.values():
        config = Config(board.name, a.players)
        if board.side == a.height == a.width and tables_for(config).planes == a.planes:
            return _encode_positions(config, count, network.outlook is not None)
    return _random_planes(network, count)  # The architecture belongs to no game configuration.


def _measure_error(exact: Forward, rounded: Forward, planes: Tensor) -> float:
    """Return the 99th percentile of each position's largest change.

    This compares the utilities and a policy over a typical number of legal actions.
    """
    logits, values = exact(planes)
    other_logits, other_values = rounded(planes)
    legal = slice(None, None, max(1, logits.shape[1] // _USUAL_CHOICES))
    policy = torch.softmax(logits[:, legal], 1)
    other_policy = torch.softmax(other_logits[:, legal], 1)
    changes = torch.cat([policy - other_policy, values - other_values], 1).abs()
    # The maximum grows with the number of positions, and good models exceed the limit on 1 in 512.
    return float(changes.amax(1).quantile(0.99))


def measure_bfloat16_error(network: Network, device: torch.device) -> float:
    """Return the error that the precision "auto" compares with `MAX_BFLOAT16_ERROR`."""
    exact = _create_torch_backend(network, device, "float32", graphs=False)
    rounded = _create_torch_backend(network, device, "bfloat16", graphs=False)
    return _measure_error(exact, rounded, _build_check_inputs(network, device))


def _should_use_bfloat16(network: Network, exact: _TorchBackend, rounded: _TorchBackend) -> bool:
    """Return whether bfloat16 is faster and accurate enough on game positions."""
    planes = _build_check_inputs(network, exact.device)
    error = _measure_error(exact, rounded, planes)
    if error <= MAX_BFLOAT16_ERROR:
        return _is_faster(rounded, exact, planes)
    if exact.device.type == "cuda":
        _LOG.warning(
            "bfloat16 changes this model's outputs by %.3f (limit %g), so it runs in float32, "
            "which is slower.",
            error,
            MAX_BFLOAT16_ERROR,
        )
    return False


def _is_faster(
    one: _TorchBackend, other: Forward, planes: Tensor, min_speedup: float = 1.0
) -> bool:
    """Return whether backend `one` is more than `min_speedup` times as fast as `other`.

    Runs are interleaved and only the best times are compared, which is robust to load spikes.
    """
    # Use CPU time, because wall time on a busy machine includes other processes.
    clock = time.thread_time if one.device.type == "cpu" else time.perf_counter
    for backend in (one, other):
        backend(planes)  # warm up: compile or load kernels and allocate memory
    best = [float("inf")] * 2
    started = time.perf_counter()
    for rounds in range(1, _CHECK_ROUNDS + 1):
        for i, backend in enumerate((one, other)):
            start = clock()
            backend(planes)
            best[i] = min(best[i], clock() - start)
        faster, slower = sorted((min_speedup * best[0], best[1]))
        is_clear = rounds >= _MIN_CHECK_ROUNDS and slower > _CLEAR_RATIO * faster
        if is_clear or time.perf_counter() - started > _CHECK_SECONDS:
            break
    return min_speedup * best[0] < best[1]
