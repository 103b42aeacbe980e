"""Resolve and validate the models that are named on the command line."""

import os
import sys
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

from cyclopts import Parameter

from ringrift.cli.shared.target import Target, fail, resolve_addresses, warn
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.registry import ModelRegistry
    from ringrift.wire.job import Weights

MODEL_HELP = "champion, latest, builtin, a generation, a hash prefix or a file"
ModelName = Annotated[Literal["champion", "latest", "builtin"] | str, Parameter(show_choices=False)]
"""A model reference as an argument. The keywords are listed for shell completion."""


@contextmanager
def open_registry(target: Target, option: str = "") -> Generator["ModelRegistry"]:
    """Open the target's models and games. On a `ModelError`, print its message and exit.

    Args:
        target: The node. It is contacted only if the registry needs it.
        option: The name of the option that is being resolved, for error messages.
    """
    from ringrift.registry import ModelError, ModelReferenceError, ModelRegistry

    def report_stopped(data: Path) -> None:
        print(printable(f"The node is not running; reading {data}."), file=sys.stderr)

    try:
        with ModelRegistry(
            lambda: resolve_addresses(target), on_stopped=report_stopped, warn=warn
        ) as registry:
            yield registry
    except ModelError as error:
        message = f"{option}: {error}" if option else str(error)
        fail(message, 2 if isinstance(error, ModelReferenceError) else 1)


def resolve_hash_prefix(target: Target, text: str, config: str | None, option: str = "") -> str:
    """Convert a model reference to the hash prefix that an action takes, or exit.

    A hash prefix is left for the node to match, because games can outlive their model.
    """
    from ringrift.registry import parse_reference

    with open_registry(target, option) as registry:
        reference = parse_reference(text, config)
        if reference.kind == "hash" and reference.config == config:
            return reference.value
        return registry.find(reference, live_only=True).sha256


def load_model(option: str, text: str, config: str | None, target: Target) -> "tuple[Weights, str]":
    """Resolve a reference, check that the model runs, and return its file and configuration.

    An existing file takes precedence over other meanings of `text`. Exits on failure.
    """
    is_file = os.access(text, os.F_OK) and Path(text).is_file()  # Tolerates invalid names.
    with open_registry(target, option) as registry:
        model = registry.resolve(Path(text) if is_file else text, config)
    if model.generation is not None or model.is_builtin:
        print(f"{option}: using {model.label}.", file=sys.stderr)

    # Import PyTorch last, so that an invalid reference is rejected quickly.
    from ringrift.cli.engine import announce_compilation
    from ringrift.engine.config import Config
    from ringrift.train.network.weights import WeightsError
    from ringrift.train.training.validation import load_validated_model
    from ringrift.wire.job import Weights

    announce_compilation()
    try:
        load_validated_model(model.path, Config.parse(model.config), model.sha256)
    except WeightsError as error:
        fail(f"{option}: {error}", 2)
    return Weights(model.sha256, str(model.path)), model.config
