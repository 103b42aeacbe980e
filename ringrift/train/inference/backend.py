"""Chooses who judges a job's positions: the evaluator process of its graphics card, or the job."""

import os
import sys
from collections.abc import Callable, Generator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from msgspec.structs import replace

from ringrift.engine.config import Config
from ringrift.train.base.cuda import is_gpu_usable
from ringrift.train.base.gpus import GpuError, format_cuda_unavailable
from ringrift.train.base.header import has_lookahead
from ringrift.train.inference.evaluator import Evaluator, load_evaluator
from ringrift.train.inference.serving import socket_name
from ringrift.train.inference.serving.client import ServerUnavailableError, SharedEvaluator
from ringrift.train.inference.serving.memory import GROUPS, Hello
from ringrift.wire.job import Weights

EvaluatorFactory = Callable[[Weights | None, int, int], Evaluator | SharedEvaluator]
"""A network by its weights, or the untrained one of a seed, for so many games at once."""


@contextmanager
def open_inference_backend(config: str) -> Generator[EvaluatorFactory]:
    """Give a job its networks, and leave the evaluator process in the end."""
    with ExitStack() as left:

        def judge(weights: Weights | None, seed: int, games: int) -> Evaluator | SharedEvaluator:
            shared = _on_card(config, weights, seed, games)
            if shared is not None:
                return left.enter_context(closing(shared))
            path, sha256 = (None, None) if weights is None else (weights.path, weights.sha256)
            place = None if path is None else Path(path)
            return load_evaluator(Config.parse(config), place, seed=seed, sha256=sha256)

        yield judge


def _on_card(config: str, weights: Weights | None, seed: int, games: int) -> SharedEvaluator | None:
    """The network in the evaluator process of this job's card; None where there is none.

    Raises CardError where PyTorch cannot use the card either.
    """
    card = os.environ.get("CUDA_VISIBLE_DEVICES")
    # One process would compute the outlooks of all jobs.
    if not card or (weights is not None and has_lookahead(Path(weights.path))):
        return None
    if weights is not None:
        weights = replace(weights, path=str(Path(weights.path).absolute()))
    try:
        return SharedEvaluator(
            Path("..", socket_name(card)), Hello(config, -(-games // GROUPS), weights, seed)
        )
    except ServerUnavailableError as error:
        if not is_gpu_usable():
            raise GpuError(format_cuda_unavailable(card)) from error
        print(f"This job judges positions itself: {error}", file=sys.stderr)
        return None
