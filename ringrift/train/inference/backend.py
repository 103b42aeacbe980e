"""Choose between the GPU's inference server and in-process inference for a job."""

import os
import sys
from collections.abc import Callable, Generator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from msgspec.structs import replace

from ringrift.engine.config import Config
from ringrift.train.base.cuda import is_gpu_usable
from ringrift.train.base.gpus import GpuFullError, GpuUnavailableError, assigned_gpus
from ringrift.train.base.header import benefits_from_gpu, has_lookahead
from ringrift.train.inference.autotune import Precision
from ringrift.train.inference.evaluator import Evaluator, load_evaluator
from ringrift.train.inference.serving import socket_name
from ringrift.train.inference.serving.client import ServerUnavailableError, SharedEvaluator
from ringrift.train.inference.serving.memory import GROUPS, Hello
from ringrift.wire.job import Weights

EvaluatorFactory = Callable[[Weights | None, int, int], Evaluator | SharedEvaluator]
"""Factory taking (weights, seed, concurrent games). Without weights, the model is untrained."""


@contextmanager
def open_inference_backend(
    config: str, *, urgent: bool = False, precision: Precision = "auto"
) -> Generator[EvaluatorFactory]:
    """Yield an evaluator factory, and close its server connections on exit.

    If `urgent`, the inference server runs the job's requests before those of other jobs.
    `precision` applies to models on the CPU.
    """
    with ExitStack() as stack:

        def make_evaluator(
            weights: Weights | None, seed: int, games: int
        ) -> Evaluator | SharedEvaluator:
            shared = _connect_to_server(config, weights, seed, games, urgent=urgent)
            if shared is not None:
                return stack.enter_context(closing(shared))
            parsed = Config.parse(config)
            if weights is None:
                return load_evaluator(parsed, None, seed=seed, device="cpu")
            # Only the server knows which optional GPU features have passed the self-test.
            on_gpu = bool(assigned_gpus()) and benefits_from_gpu(Path(weights.path))
            return load_evaluator(
                parsed,
                Path(weights.path),
                seed=seed,
                sha256=weights.sha256,
                precision="float32" if on_gpu else precision,
                graphs=False,
            )

        yield make_evaluator


def _connect_to_server(
    config: str, weights: Weights | None, seed: int, games: int, *, urgent: bool
) -> SharedEvaluator | None:
    """Connect to the inference server of this job's GPU, or return None to run in process.

    Raises:
        GpuFullError: The server has no memory for the model.
        GpuUnavailableError: The server is unavailable and PyTorch cannot use the GPU either.
    """
    gpu = os.environ.get("CUDA_VISIBLE_DEVICES")
    # Each job's untrained model has its own seed, so the server could not batch across jobs.
    if not gpu or weights is None or not benefits_from_gpu(path := Path(weights.path)):
        return None
    weights = replace(weights, path=str(path.absolute()))
    hello = Hello(
        config, -(-games // GROUPS), weights, seed, packed=has_lookahead(path), urgent=urgent
    )
    try:
        return SharedEvaluator(Path("..", socket_name(gpu)), hello)
    except GpuFullError:
        raise  # In-process inference would need even more memory, for its own CUDA context.
    except ServerUnavailableError as error:
        if not is_gpu_usable():
            raise GpuUnavailableError(gpu) from error
        print(f"Falling back to in-process inference: {error}", file=sys.stderr)
        return None
