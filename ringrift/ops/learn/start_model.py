"""Fetch the model that a run starts from, with what its cluster would continue it with."""

import shutil
from pathlib import Path

import msgspec

from ringrift.base.errors import as_user_error
from ringrift.base.writing import atomic_write, create_directory
from ringrift.builtin.history import count_builtin_games
from ringrift.ops import Reporter
from ringrift.ops.models import resolve_model, validate_model
from ringrift.registry.errors import ModelError
from ringrift.registry.lineage import build_export_metadata
from ringrift.registry.registry import ModelRegistry, ResolvedModel
from ringrift.train.base.model_export import (
    ExportMetadata,
    ModelFile,
    inspect_model_file,
    restore_original,
)
from ringrift.wire.views import ModelQuery, ModelView


class StartModel(msgspec.Struct, frozen=True):
    """A model to start from. Its files are in a directory, under their hashes.

    Attributes:
        label: Its name for users.
        games: The self-play games behind it, or None if they are unknown.
        state: The hash of its optimizer state, if that was available.
    """

    config: str
    sha256: str
    label: str
    parent: str | None
    games: int | None
    state: str | None


def fetch_start_model(
    registry: ModelRegistry, text: str, config: str | None, directory: Path, reporter: Reporter
) -> StartModel:
    """Resolve and validate `--from`, and copy its files to `directory`."""
    model = resolve_model(registry, "--from", text, config)
    validate_model(model, "--from", reporter)
    with as_user_error(OSError, ModelError, option="--from"):
        file = inspect_model_file(model.path)
        create_directory(directory)
        original = restore_original(model.path, directory)
        if original.parent == directory:
            original.replace(directory / model.sha256)
        else:
            shutil.copyfile(original, directory / model.sha256)
        view = _find_in_cluster(registry, model, file)
        metadata = file.export
        if view is not None:
            metadata = build_export_metadata(view, registry.list_models(ModelQuery(details=False)))
        state = None if view is None else _fetch_optimizer_state(registry, view, directory)
    games = _count_games(file, metadata)
    return StartModel(model.config, model.sha256, model.label, file.parent, games, state)


def describe_start(start: StartModel) -> str:
    """State what a run inherits from its starting model."""
    if start.games is None:
        return (
            f"Starting from {start.label}. Its file does not record its games, so it is "
            "fine-tuned like an import."
        )
    optimizer = "a new optimizer" if start.state is None else "its optimizer state"
    return f"Continuing {start.label} after {start.games:,} games, with {optimizer}."


def _find_in_cluster(
    registry: ModelRegistry, model: ResolvedModel, file: ModelFile
) -> ModelView | None:
    is_from_file = model.generation is None or file.export is not None
    return None if is_from_file else registry.find(model.sha256, model.config)


def _fetch_optimizer_state(registry: ModelRegistry, view: ModelView, directory: Path) -> str | None:
    state = view.training and view.training.state
    if not state:
        return None
    try:
        with atomic_write(directory / state) as file:
            file.writelines(registry.read_file(state))
    except ModelError:
        return None  # Nodes keep it only for recent models. `describe_start` reports its absence.
    return state


def _count_games(file: ModelFile, metadata: ExportMetadata | None) -> int | None:
    if file.recipe is not None:
        return file.recipe.games
    if games := count_builtin_games(file.sha256):
        return games
    if metadata is None or not metadata.games_seen:
        return None
    ancestors = (each.sha256 for each in metadata.lineage if each.config is None)
    return metadata.games_seen + max(map(count_builtin_games, ancestors), default=0)
