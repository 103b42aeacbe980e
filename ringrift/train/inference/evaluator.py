"""Fast inference for search, from NumPy input planes to policy logits and utilities.

The CUDA path has run only on a simulated device. MPS is untested and is used only on request.
"""

import copy
import logging
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Literal, cast, get_args

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from ringrift.base.arguments import convert_arguments
from ringrift.base.forking import ForkSafeLock, PerProcess
from ringrift.engine.config import Config
from ringrift.train.base.cuda import MEMORY_RETRY_BATCHES, is_out_of_memory, upload
from ringrift.train.base.torch_state import default_torch_modes
from ringrift.train.cpu.fused import can_fuse
from ringrift.train.inference.autotune import Precision, select_backend
from ringrift.train.inference.forward import Forward, FusedBackend, TorchBackend
from ringrift.train.inference.kernels.simulations import SimulationLoop
from ringrift.train.network import Network, initial_network
from ringrift.train.network.scalars import needs_external_scalars
from ringrift.train.network.weights import load_weights
from ringrift.wire.presets import is_cpu_sized

Device = Literal["auto", "cpu", "cuda", "mps"]


_LOG = logging.getLogger(__name__)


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
            precision: "float32", "bfloat16", "int8" or "auto", which uses 8 bits on the CPU
                kernels and otherwise bfloat16, if a short check finds it accurate and faster. In
                8 bits, a `scout` preset values each win that its lookahead flags at 0.995.
            device: "cpu", "cuda", "mps" or "auto". With "auto", `scout`-sized models use the CPU
                and other models prefer a GPU.
            graphs: Use CUDA graphs on a GPU.

        Raises:
            EvaluatorError: The model needs scalar inputs that it cannot derive, or cannot run in 8
                bits on the device.
            DeviceError: The device is unavailable.
        """
        a = self.architecture = network.architecture
        if needs_external_scalars(a):
            raise EvaluatorError(
                f"The model needs {a.scalars} scalar inputs, which search does not provide. Use a "
                "model with lookahead features or with scalars=0."
            )
        prefers_cpu = is_cpu_sized(a.blocks + a.attention, a.channels, lookahead=a.outlook)
        prefers_cpu |= precision == "int8"
        resolved = resolve_device("cpu" if device == "auto" and prefers_cpu else device)
        if precision == "int8" and not (resolved.type == "cpu" and can_fuse(a)):
            raise EvaluatorError(
                "8-bit inference needs the CPU and a convolutional model up to the size of v2. "
                "Use the precision 'auto'."
            )
        # Packed weights and CUDA graphs cannot be copied, and a fork can interrupt another thread's
        # batch. Each copy and each process therefore builds its own backend.
        self._create_backend = partial(
            select_backend, copy.deepcopy(network).cpu(), resolved, graphs=graphs
        )
        self._backends = PerProcess[TorchBackend | FusedBackend]()
        self._splitters = PerProcess[BatchSplitter]()
        self._lock = ForkSafeLock()  # CUDA graphs reuse their buffers.
        backend = self._backends.get(partial(self._create_backend, precision))
        self._precision: Precision = cast(Precision, str(backend.dtype).removeprefix("torch."))
        if resolved.type == "cuda":
            _LOG.info("Inference on the GPU uses %s.", self.precision)

    @property
    def _backend(self) -> TorchBackend | FusedBackend:
        return self._backends.get(lambda: self._create_backend(self._precision))

    @property
    def _splitter(self) -> BatchSplitter:
        return self._splitters.get(lambda: BatchSplitter(self._backend))

    @property
    def is_fused(self) -> bool:
        """Whether inference uses the fused CPU kernels, which gain nothing from large batches."""
        return isinstance(self._backend, FusedBackend)

    @property
    def precision(self) -> str:
        """The precision in use, which is "float32", "bfloat16" or "int8"."""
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
        if not isinstance(self._backend, FusedBackend) or type(self) is not Evaluator:
            return self.evaluate(planes)
        return self._backend.evaluate(np.asarray(planes, np.float32), np.asarray(wanted, np.int64))

    def _create_loop(self, slots: int) -> SimulationLoop | None:
        """Implement `search.CompiledEvaluator`. A subclass keeps its `evaluate` override."""
        if not isinstance(self._backend, FusedBackend) or type(self) is not Evaluator:
            return None
        return self._backend.create_loop(slots)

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
        precision: "float32", "bfloat16", "int8" or "auto"; see `Evaluator`.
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
