"""Download shards, and save their games as records or arrays."""

import gzip
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, cast

from ringrift.base.errors import UserError
from ringrift.base.writing import scratch_directory
from ringrift.ops import Reporter
from ringrift.ops.exports.output_file import check_output_path, create_output_file
from ringrift.ops.models import announce_compilation
from ringrift.present.game_report import NO_GAMES
from ringrift.registry.errors import FileUnavailableError
from ringrift.registry.games import SelectedShard, read_games
from ringrift.registry.registry import ModelRegistry
from ringrift.wire.files import ShardView

if TYPE_CHECKING:
    from ringrift.train.data.shards import GameRecord, ShardHeader

SUFFIXES = (".jsonl", ".jsonl.gz", ".npz")


@dataclass(slots=True)
class ExportResult:
    """The outcome of an export. `skipped` counts the games of unavailable shards."""

    path: str
    games: int = 0
    skipped: int = 0
    bytes: int = 0


def check_export_path(out: Path, *, force: bool) -> None:
    """Raise `UserError` unless `out` has a supported suffix and may be written."""
    if not out.name.lower().endswith(SUFFIXES):
        raise UserError(
            f"Unknown file format for {out}: expected a name ending in {', '.join(SUFFIXES)}"
        )
    check_output_path(out, force=force)


def export_games(
    registry: ModelRegistry,
    selected: Sequence[SelectedShard],
    out: Path,
    reporter: Reporter,
    *,
    force: bool,
    skip_missing: bool,
) -> ExportResult:
    """Write the selected games to `out`, holding one shard in memory at a time."""
    configs = sorted({each.shard.config for each in selected})
    suffix = out.suffix.lower()
    if not selected:
        raise UserError(f"{NO_GAMES} Check the filters with `ringrift games list`")
    if suffix == ".npz" and len(configs) > 1:
        raise UserError(
            f"An NPZ file holds one configuration. Choose --config from {', '.join(configs)}"
        )

    from ringrift.engine.config import Config, EngineError
    from ringrift.train.data.game_export import write_arrays, write_records
    from ringrift.train.data.shards import RecordError

    announce_compilation(reporter)
    result = ExportResult(str(out.absolute()))
    # The scratch files are next to the output, because /tmp may be small or held in memory.
    with (
        create_output_file(out, force=force) as file,
        scratch_directory(out.parent) as scratch,
    ):
        games = _read_selected(
            registry, selected, scratch / "shard", result, reporter, skip_missing
        )
        try:
            if suffix == ".npz":
                write_arrays(file, games, Config.parse(configs[0]), scratch)
            elif suffix == ".gz":
                with gzip.GzipFile("", "wb", 6, file, mtime=0) as compressed:
                    write_records(cast(BinaryIO, compressed), games)
            else:
                write_records(file, games)
        except (RecordError, EngineError) as error:
            raise UserError(f"Cannot export a shard: {error}", exit_code=1) from error
        except FileUnavailableError as error:
            raise UserError(
                f"{str(error).rstrip('.')}. To export the other games, add --skip-missing",
                exit_code=1,
            ) from error
        if not result.games:
            raise UserError(
                "None of the selected games is available, so nothing was exported", exit_code=1
            )
        result.bytes = file.tell()
    return result


def _read_selected(
    registry: ModelRegistry,
    selected: Sequence[SelectedShard],
    scratch: Path,
    result: ExportResult,
    reporter: Reporter,
    skip_missing: bool,
) -> Iterator[tuple[ShardView, ShardHeader, GameRecord]]:
    total = sum(each.games for each in selected)
    for each in selected:
        try:
            header, games = read_games(registry, each, scratch)
        except FileUnavailableError as error:
            if not skip_missing:
                raise
            if not result.skipped:
                reporter.warn(f"skipping unavailable shards. {error}")
            result.skipped += each.games
            continue
        for game in games:
            done = result.games + result.skipped
            reporter.progress(f"Exporting games: {done:,} of {total:,} ({done / total:.0%})")
            yield each.shard, header, game
            result.games += 1
