"""Save a non-voter's list of models, so that its model files can be used while it is stopped.

A voter needs no such file, because its Raft log holds the same information.
"""

import msgspec
from msgspec.structs import replace

from ringrift.bounded import MIB, read_bounded
from ringrift.node.runtime.directory import NodePaths, PathError
from ringrift.train.base.artifacts import write_file
from ringrift.wire.decoding import json_decoder
from ringrift.wire.views import ModelsView

MAX_FILE_BYTES = 64 * MIB


def save_model_list(paths: NodePaths, view: ModelsView) -> None:
    """Replace the saved list atomically. Raises `OSError`."""
    write_file(paths.model_list, lambda file: file.write(msgspec.json.encode(view)))


def load_model_list(paths: NodePaths, now_ms: int) -> ModelsView:
    """Return the saved list with current ages. Raises `PathError` or `OSError`."""
    try:
        view = json_decoder(ModelsView).decode(read_bounded(paths.model_list, MAX_FILE_BYTES))
    except (FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise PathError(
            "it is a non-voter and has no saved list of models. Start it with `ringrift up`, or "
            "use another node."
        ) from error
    elapsed_s = max(0.0, now_ms / 1000 - view.at)
    models = tuple(
        replace(
            model,
            age_s=None if model.age_s is None else model.age_s + elapsed_s,
            promoted_s=tuple(age_s + elapsed_s for age_s in model.promoted_s),
        )
        for model in view.models
    )
    return replace(view, at=view.at + elapsed_s, models=models)
