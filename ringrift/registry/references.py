"""Parse model references and match them against a list of models.

A reference is `[CONFIG:]MODEL`, where MODEL is one of:

    champion, latest    the current champion, or the newest model
    cpu-champion        the best model that needs no GPU
    builtin             the model that ships with the package, for hex8_2p by default
    12, gen1234         a generation; without `gen`, at most three digits
    3fa9, 1234          a hash prefix of 4 to 64 hex digits
    anything else       the path of a model file
"""

import os
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from ringrift import builtin
from ringrift.engine.config import Config, EngineError
from ringrift.registry.errors import ModelReferenceError
from ringrift.wire.views import ModelView

SYNTAX = (
    "champion, cpu-champion, latest, builtin, a generation such as 12, 4 to 64 hex digits of a "
    "hash, or a file"
)
MAX_LISTED_CHOICES = 12

Kind = Literal["champion", "cpu-champion", "latest", "builtin", "generation", "hash", "path"]

_GENERATION = re.compile(r"([0-9]{1,3})|gen([0-9]{1,9})")
_HASH_PREFIX = re.compile(r"[0-9a-f]{4,64}")
_CONFIG_PREFIX = re.compile(r"([a-z0-9]+_[0-9]p):(.*)", re.IGNORECASE | re.DOTALL)


@dataclass(frozen=True, slots=True)
class ModelReference:
    """A parsed reference.

    Attributes:
        kind: How the model is identified.
        value: The keyword, generation number, hash prefix or path.
        config: The game configuration that the model must be for, if one was specified.
    """

    kind: Kind
    value: str
    config: str | None = None

    @property
    def is_file(self) -> bool:
        """Whether it names a file on this machine, which can be read without a node."""
        return self.kind in ("path", "builtin")


def parse_reference(text: str, config: str | None = None) -> ModelReference:
    """Parse a model reference without accessing any file or node.

    Args:
        text: The reference.
        config: A game configuration that was specified separately.

    Raises:
        ModelReferenceError: The reference is empty, or a configuration is unknown or contradicts
            the other.
    """
    config = None if config is None else _parse_config(config)
    if prefixed := _CONFIG_PREFIX.fullmatch(text):
        named = _parse_config(prefixed[1])
        if config not in (None, named):
            raise ModelReferenceError(f"{text!r} is a model for {named}, not {config}.")
        config, text = named, prefixed[2]
    word = text.strip().lower()
    if not word or "\0" in word:
        raise ModelReferenceError(f"Invalid model {text!r}: expected {SYNTAX}.")
    if word in ("champion", "cpu-champion", "latest", builtin.NAME):
        return ModelReference(word, word, config)
    if generation := _GENERATION.fullmatch(word):
        return ModelReference("generation", str(int(generation[1] or generation[2])), config)
    if _HASH_PREFIX.fullmatch(word):
        return ModelReference("hash", word, config)
    return ModelReference("path", text, config)


def rebase_reference(text: str, source: Path, target: Path) -> str:
    """Convert a path that is relative to the directory `source` into one relative to `target`.

    Any other reference, and a path at which there is no file, is returned unchanged.
    """
    prefixed = _CONFIG_PREFIX.fullmatch(text)
    name = prefixed[2] if prefixed else text
    is_relative = parse_reference(text).kind == "path" and not name.startswith(("/", "~"))
    if not is_relative or not os.path.lexists(source / name):
        return text
    # `..` follows symbolic links, so both directories are resolved. The file's own link is kept.
    file = (source / name).parent.resolve() / Path(name).name
    return f"{text.removesuffix(name)}./{os.path.relpath(file, target.resolve())}"


def is_model_reference(text: str) -> bool:
    """Return whether `text` is clearly a model, for arguments that also accept other names."""
    if (
        "/" in text
        or text.lower().endswith((".safetensors", ".onnx"))
        or _CONFIG_PREFIX.fullmatch(text)
    ):
        return True
    try:
        return parse_reference(text).kind != "path"
    except ModelReferenceError:
        return False


def select_model(reference: ModelReference, models: Sequence[ModelView]) -> ModelView:
    """Return the only model that matches a reference other than a file.

    Raises:
        ModelReferenceError: No model matches, or several do.
    """
    eligible = [model for model in models if reference.config in (None, model.config)]
    matches = list_matches(reference, eligible)
    if len(matches) == 1:
        return matches[0]
    if not matches:
        raise ModelReferenceError(_explain_no_match(reference, models, eligible))
    if reference.kind == "hash":
        choices = _join(model.sha256[: len(reference.value) + 4] for model in matches)
    else:
        choices = _join(f"{model.config}:{_format_model(reference)}" for model in matches)
    raise ModelReferenceError(f"Ambiguous model {_format_model(reference)}; use one of {choices}.")


def list_matches(reference: ModelReference, models: Sequence[ModelView]) -> list[ModelView]:
    """Return the models that match a reference other than a file, ignoring its configuration."""
    match reference.kind:
        case "champion":
            return [model for model in models if model.status == "champion"]
        case "cpu-champion":
            return [model for model in models if model.cpu_champion]
        case "latest":
            oldest_first = sorted(models, key=lambda model: model.generation)
            return list({model.config: model for model in oldest_first}.values())
        case "generation":
            return [model for model in models if model.generation == int(reference.value)]
        case "hash":
            return [model for model in models if model.sha256.startswith(reference.value)]
        case "path" | "builtin":
            raise ValueError("A file must be resolved to its hash first")


def _explain_no_match(
    reference: ModelReference, models: Sequence[ModelView], eligible: Sequence[ModelView]
) -> str:
    owner = reference.config or "This cluster"
    if reference.kind == "hash":
        if others := list_matches(reference, models):
            return f"Model {reference.value} is for {others[0].config}, not {reference.config}."
        hint = "`ringrift models list` lists the models"
        if reference.value.isdigit():
            hint = f"for generation {int(reference.value)}, write gen{int(reference.value)}"
        return f"{owner} has no model with the hash prefix {reference.value}; {hint}."
    if not eligible:
        trained = _join(dict.fromkeys(model.config for model in models))
        hint = f"There are models for {trained}" if trained else "Wait for a training job to finish"
        return f"{owner} has no models yet. {hint}."
    if reference.kind == "champion":
        return f"{owner} has no champion yet. Use `latest` for the newest model."
    if reference.kind == "cpu-champion":
        return f"{owner} has no CPU champion yet. Use `builtin`, or `latest` for the newest model."
    newest = max(model.generation for model in eligible)
    return (
        f"{owner} has no generation {reference.value}; the newest is {newest}. "
        "`ringrift models list` lists the models."
    )


def _format_model(reference: ModelReference) -> str:
    return f"gen{reference.value}" if reference.kind == "generation" else reference.value


def _join(choices: Iterable[str]) -> str:
    return ", ".join(list(choices)[:MAX_LISTED_CHOICES])


def _parse_config(name: str) -> str:
    try:
        return Config.parse(name.lower()).name
    except EngineError as error:
        raise ModelReferenceError(str(error)) from error
