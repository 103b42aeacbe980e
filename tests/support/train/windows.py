"""Load a training window in one call."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from ringrift.engine.config import Config
from ringrift.train.data.dataset import Dataset
from ringrift.train.data.window import Note, open_window
from ringrift.wire.job import Weights as LocalFile


@dataclass(frozen=True, slots=True)
class TrainingWindow:
    """A dataset and a deterministic hash that identifies its games."""

    dataset: Dataset
    sha256: str


def load_training_window(
    directory: Path,
    config: Config,
    shards: Sequence[LocalFile],
    *,
    window_rows: int,
    most_bytes: int = 4 << 30,
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
    note: Note,
) -> TrainingWindow | None:
    """Load a whole window into memory. See `open_window`, where `most_bytes` is `max_bytes`."""
    window = open_window(
        directory,
        config,
        shards,
        window_rows=window_rows,
        max_bytes=most_bytes,
        progress=progress,
        stop=stop,
        note=note,
    )
    return None if window is None else TrainingWindow(window.read(), window.sha256)
