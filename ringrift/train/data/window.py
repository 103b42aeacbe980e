"""The training window: the newest games, read on demand from memory-mapped exports.

Samples are numbered by `SampleKind`, and from oldest to newest within each kind.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from itertools import accumulate, pairwise
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.train.data.dataset import (
    Dataset,
    DatasetError,
    concatenate_datasets,
    take_newest_games,
)
from ringrift.train.data.sample_cache import (
    ExportFile,
    SampleBuffer,
    SampleKind,
    classify_samples,
    export_shard,
    load_or_export,
    open_export,
)
from ringrift.train.data.sampling import (
    NO_FULL_SAMPLES,
    compute_strategy_weights,
    draw_rows,
    draw_uniformly,
    row_weights,
)
from ringrift.wire.job import Weights as LocalFile

Indices = NDArray[np.int64]
Note = Callable[[str], None]


@dataclass(slots=True)
class _Part:
    """The games of one shard that are in the window: those from `first_game` on."""

    shard: LocalFile
    export: ExportFile
    first_game: int

    @property
    def games(self) -> int:
        return len(self.export.header.full) - self.first_game


class MappedWindow:
    """An open training window. Create it with `open_window`.

    Attributes:
        sha256: A deterministic hash that identifies the window's games.
        rows: The number of samples.
        counts: The number of samples of each `SampleKind`.
    """

    def __init__(self, directory: Path, config: Config, parts: list[_Part], note: Note) -> None:
        self._directory, self.config, self._parts, self._note = directory, config, parts, note
        name = sha256(config.name.encode())
        for part in reversed(parts):
            name.update(f"\n{part.export.header.digest} {part.games}".encode())
        self.sha256 = name.hexdigest()
        # A segment holds one part's samples of one kind, which are consecutive records.
        sizes = np.array([part.export.header.count_samples(part.first_game) for part in parts])
        totals = sizes.copy()
        totals[0] = parts[0].export.header.count_samples()  # Only the oldest part is incomplete.
        self._first_records = (totals.cumsum(1) - sizes).T.ravel()
        self._first_samples = np.concatenate([[0], sizes.T.ravel().cumsum()])
        self.counts: list[int] = sizes.sum(0).tolist()
        self.rows = sum(self.counts)
        self._max_choices = max(part.export.header.max_choices for part in parts)

    @property
    def shards(self) -> list[LocalFile]:
        """The shards that have games in the window, oldest first."""
        return [part.shard for part in self._parts]

    @property
    def validation_samples(self) -> range:
        return range(self.rows - self.counts[SampleKind.VALIDATION], self.rows)

    def summarize_searches(self) -> dict[str, tuple[int, int]]:
        """Return the samples and total simulations of the shards' full and cheap searches."""
        headers = [part.export.header for part in self._parts]
        return {
            "full": (sum(sum(h.full) for h in headers), sum(h.simulations[0] for h in headers)),
            "cheap": (sum(sum(h.cheap) for h in headers), sum(h.simulations[1] for h in headers)),
        }

    def draw(
        self, budget: int, weighting: str, source_elos: Mapping[str, int], *, seed: int
    ) -> Indices:
        """Draw `budget` training samples in random order.

        Strategies other than `uniform` load the whole window to compute their weights.

        Raises:
            DatasetError: The training set has no full-search samples.
            WeightingError: The strategy is unknown or lacks an input.
        """
        if weighting == "uniform":
            full, cheap, _ = self.counts
            return draw_uniformly(full, cheap, budget, seed=seed)
        data = self.read()
        weights = row_weights(data, compute_strategy_weights(weighting, data, source_elos))
        order = np.argsort(classify_samples(data), kind="stable")
        return draw_rows(weights[order], budget, seed=seed)

    def gather(self, samples: Indices) -> tuple[Dataset, Indices]:
        """Decode samples. Return them as one-sample games, and the row of each given sample."""
        segments = np.searchsorted(self._first_samples, samples, side="right") - 1
        records = samples - self._first_samples[segments] + self._first_records[segments]
        owners = segments % len(self._parts)
        order = np.lexsort((records, owners))
        records = records[order]
        cuts: list[int] = np.searchsorted(owners[order], np.arange(len(self._parts) + 1)).tolist()
        buffer = SampleBuffer(self.config, len(samples), self._max_choices)
        for part, (first, end) in zip(self._parts, pairwise(cuts), strict=True):
            if first < end:
                self._decode(part, records[first:end], buffer, first)
        return buffer.to_dataset(), np.argsort(order)

    def read(self) -> Dataset:
        """Load all samples into memory, in order of play."""
        return concatenate_datasets(
            [
                take_newest_games(
                    load_or_export(self._directory, self.config, part.shard, self._note)[0],
                    part.games,
                )
                for part in self._parts
            ]
        )

    def _decode(self, part: _Part, records: Indices, out: SampleBuffer, first: int) -> None:
        try:
            part.export.decode(records, out, first)
        except DatasetError as error:
            self._note(f"{error} Rebuilding it.")
            part.export = export_shard(self._directory, self.config, part.shard)
            part.export.decode(records, out, first)


def open_window(
    directory: Path,
    config: Config,
    shards: Sequence[LocalFile],
    *,
    window_rows: int,
    max_bytes: int = 4 << 30,
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
    note: Note,
) -> MappedWindow | None:
    """Open the newest complete games that fit the window, and always at least one.

    Args:
        directory: The sample cache directory.
        config: The game configuration.
        shards: Available shards, oldest first.
        window_rows: Maximum number of full-search samples.
        max_bytes: Limit on the size of the exports. Reaching it truncates the window.
        progress: Called with (full-search samples opened, `window_rows`) after each shard.
        stop: Polled before each shard.
        note: Logs a message.

    Returns:
        The window, or None if `stop` returned True.

    Raises:
        RecordError: A shard is damaged.
        DatasetError: A shard is for another configuration, or there are no full-search samples.
    """
    parts: list[_Part] = []
    rows = size = 0
    for shard in reversed(shards):
        if stop():
            return None
        export = open_export(directory, config, shard, note)
        size += export.size
        if parts and size > max_bytes:
            note(f"Training window truncated to {rows} full-search samples by its size limit.")
            break
        full = export.header.full
        first_game = len(full) - _count_games_that_fit(full, window_rows - rows, not parts)
        if first_game < len(full):
            parts.append(_Part(shard, export, first_game))
            rows += sum(full[first_game:])
        progress(min(rows, window_rows), window_rows)
        if first_game > 0:
            break
    if not rows:
        raise DatasetError(NO_FULL_SAMPLES)
    return MappedWindow(directory, config, parts[::-1], note)


def _count_games_that_fit(samples: list[int], capacity: int, at_least_one: bool) -> int:
    """Count the newest games whose `samples` add up to at most `capacity`."""
    if sum(samples) <= capacity:
        return len(samples)
    return max(at_least_one, sum(total <= capacity for total in accumulate(reversed(samples))))
