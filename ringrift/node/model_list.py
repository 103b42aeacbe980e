"""Save a non-voter's list of models, so that its model files can be used while it is stopped.

A voter needs no such file, because its Raft log holds the same information. The file includes the
matches, and the reader fits the ratings, so that a worker never has to.
"""

import msgspec
from msgspec.structs import asdict, replace

from ringrift.base.bounded import MIB, read_bounded
from ringrift.cluster.pipeline.models.ratings import (
    RegistrySnapshot,
    add_age,
    apply_ratings,
    collect_registry_matches,
    fit_config_ratings,
)
from ringrift.node.runtime.json_parts import encode_in_parts
from ringrift.settings.directory import NodePaths, PathError
from ringrift.stats.rating import Match
from ringrift.train.base.artifacts import write_file
from ringrift.wire.decoding import json_decoder
from ringrift.wire.views import ModelsView

MAX_FILE_BYTES = 64 * MIB


class SavedModelList(ModelsView, frozen=True):
    """The contents of the file. Earlier releases saved fitted ratings and no matches.

    Attributes:
        matches: The rated matches, each with its configuration.
        teachers: The warm-start baseline of each configuration that used one.
    """

    matches: tuple[tuple[str, Match], ...] = ()
    teachers: dict[str, str] = msgspec.field(default_factory=dict[str, str])


def build_saved_list(view: ModelsView, registry: RegistrySnapshot) -> SavedModelList:
    """Add the inputs of the ratings to a view of `registry`."""
    by_config = collect_registry_matches(registry)
    matches = tuple((config, match) for config, played in by_config.items() for match in played)
    return SavedModelList(**asdict(view), matches=matches, teachers=registry.teachers)


def save_model_list(paths: NodePaths, view: ModelsView) -> None:
    """Replace the saved list atomically. Raises `OSError`."""
    fields = asdict(view)
    arrays = {name: fields.pop(name) for name in ("models", "matches") if name in fields}
    write_file(paths.model_list, lambda file: file.writelines(encode_in_parts(fields, arrays)))


def load_model_list(paths: NodePaths, now_ms: int) -> ModelsView:
    """Return the saved list with ratings and current ages. Raises `PathError` or `OSError`."""
    try:
        saved = json_decoder(SavedModelList).decode(read_bounded(paths.model_list, MAX_FILE_BYTES))
    except (FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise PathError(
            "it is a non-voter and has no saved list of models. Start it with `ringrift up`, or "
            "use another node."
        ) from error
    view = _rate_saved_list(saved)
    elapsed_s = max(0.0, now_ms / 1000 - view.at)
    models = tuple(add_age(model, elapsed_s) for model in view.models)
    return replace(view, at=view.at + elapsed_s, models=models)


def _rate_saved_list(saved: SavedModelList) -> ModelsView:
    view = ModelsView(**{name: getattr(saved, name) for name in ModelsView.__struct_fields__})
    if not saved.matches:
        return view
    matches = {
        config: tuple(match for its_config, match in saved.matches if its_config == config)
        for config in saved.baselines
    }
    return apply_ratings(view, fit_config_ratings(matches), saved.teachers)
