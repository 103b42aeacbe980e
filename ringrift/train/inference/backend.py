"""Choose between the GPU's inference server and in-process inference for a job."""

import os
import sys
from collections.abc import Callable, Generator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from msgspec.structs import replace

from ringrift.engine.config import Config
from ringrift.train.base.cuda import is_gpu_usable
from ringrift.train.base.gpus import GpuUnavailableError
from ringrift.train.base.header import has_lookahead
from ringrift.train.inference.evaluator import Evaluator, load_evaluator
from ringrift.train.inference.serving import socket_name
from ringrift.train.inference.serving.client import ServerUnavailableError, SharedEvaluator
from ringrift.train.inference.serving.memory import GROUPS, Hello
from ringrift.wire.job import Weights

EvaluatorFactory = Callable[[Weights | None, int, int], Evaluator | SharedEvaluator]
"""Factory taking (weights, seed, concurrent games). Without weights, the model is untrained."""


@contextmanager
def open_inference_backend(config: str) -> Generator[EvaluatorFactory]:
    """Yield an evaluator factory, and close its server connections on exit."""
    with ExitStack() as stack:

        def make_evaluator(
            weights: Weights | None, seed: int, games: int
        ) -> Evaluator | SharedEvaluator:
            shared = _connect_to_server(config, weights, seed, games)
            if shared is not None:
                return stack.enter_context(closing(shared))
            path, sha256 = (None, None) if weights is None else (weights.path, weights.sha256)
            file = None if path is None else Path(path)
            return load_evaluator(Config.parse(config), file, seed=seed, sha256=sha256)

        yield make_evaluator


def _connect_to_server(
    config: str, weights: Weights | None, seed: int, games: int
) -> SharedEvaluator | None:
    """Connect to the inference server of this job's GPU, or return None to run in process.

    Raises:
        GpuUnavailableError: The server is unavailable and PyTorch cannot use the GPU either.
    """
    gpu = os.environ.get("CUDA_VISIBLE_DEVICES")
    # Lookahead features run on the CPU, so a single server process would be a bottleneck.
    if not gpu or (weights is not None and has_lookahead(Path(weights.path))):
        return None
    if weights is not None:
        weights = replace(weights, path=str(Path(weights.path).absolute()))
    try:
        return SharedEvaluator(
            Path("..", socket_name(gpu)), Hello(config, -(-games // GROUPS), weights, seed)
        )
    except ServerUnavailableError as error:
        if not is_gpu_usable():
            raise GpuUnavailableError(gpu) from error
        print(f"Falling back to in-process inference: {error}", file=sys.stderr)
        return None
