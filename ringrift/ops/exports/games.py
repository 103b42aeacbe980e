"""Run `ringrift games export`: download shards, convert their games and report progress."""

import gzip
import sys
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, cast

from ringrift.base.writing import scratch_directory
from ringrift.cli.shared.submit import parse_config_name
from ringrift.cli.shared.target import fail, warn
from ringrift.ops.exports.output_file import check_output_path, create_output_file
from ringrift.present.game_report import NO_GAMES
from ringrift.registry import ModelRegistry
from ringrift.registry.errors import FileUnavailableError
from ringrift.registry.games import SelectedShard, read_games

if TYPE_CHECKING:
    from ringrift.train.data.shards import GameRecord, ShardHeader

SUFFIXES = (".jsonl", ".jsonl.gz", ".npz")
TERMINAL_INTERVAL_S, LOG_INTERVAL_S = 0.2, 10.0
"""How often progress is shown on a terminal, and in redirected output."""


@dataclass(slots=True)
class ExportResult:
    """The outcome of an export. `skipped` counts the games of unavailable shards."""

    path: str
    games: int = 0
    skipped: int = 0
    bytes: int = 0


def check_export_path(out: Path, *, force: bool) -> None:
    """Exit with code 2 unless `out` has a supported suffix and may be written."""
    if not out.name.lower().endswith(SUFFIXES):
        fail(f"Unknown file format for {out}: expected a name ending in {', '.join(SUFFIXES)}", 2)
    check_output_path(out, force=force)


def export_games(
    registry: ModelRegistry,
    selected: Sequence[SelectedShard],
    out: Path,
    *,
    force: bool,
    skip_missing: bool,
) -> ExportResult:
    """Write the selected games to `out`, holding one shard in memory at a time."""
    configs = sorted({each.shard.config for each in selected})
    suffix = out.suffix.lower()
    if not selected:
        fail(f"{NO_GAMES} Check the filters with `ringrift games list`", 2)
    if suffix == ".npz" and len(configs) > 1:
        fail(f"An NPZ file holds one configuration. Choose --config from {', '.join(configs)}", 2)

    from ringrift.cli.engine import announce_compilation
    from ringrift.engine.config import Config
    from ringrift.train.data.game_export import write_arrays, write_records
    from ringrift.train.data.shards import RecordError

    announce_compilation()
    result = ExportResult(str(out.absolute()))
    # The scratch files are next to the output, because /tmp may be small or held in memory.
    with (
        create_output_file(out, force=force) as file,
        scratch_directory(out.parent) as scratch,
    ):
        games = _read_selected(registry, selected, scratch / "shard", result, skip_missing)
        try:
            with closing(_report_progress(games, result, selected)) as counted:
                if suffix == ".npz":
                    config = Config.parse(parse_config_name(configs[0]))
                    write_arrays(file, counted, config, scratch)
                elif suffix == ".gz":
                    with gzip.GzipFile("", "wb", 6, file, mtime=0) as compressed:
                        write_records(cast(BinaryIO, compressed), counted)
                else:
                    write_records(file, counted)
        except RecordError as error:
            fail(f"Cannot export a shard: {error}", 1)
        except FileUnavailableError as error:
            fail(f"{str(error).rstrip('.')}. To export the other games, add --skip-missing", 1)
        if not result.games:
            fail("None of the selected games is available, so nothing was exported", 1)
        result.bytes = file.tell()
    return result


def _read_selected(
    registry: ModelRegistry,
    selected: Sequence[SelectedShard],
    scratch: Path,
    result: ExportResult,
    skip_missing: bool,
) -> "Iterator[tuple[ShardHeader, GameRecord]]":
    for each in selected:
        try:
            header, games = read_games(registry, each, scratch)
        except FileUnavailableError as error:
            if not skip_missing:
                raise
            if not result.skipped:
                warn(f"skipping unavailable shards. {error}")
            result.skipped += each.games
            continue
        for game in games:
            yield header, game
            result.games += 1


def _report_progress(
    games: "Iterator[tuple[ShardHeader, GameRecord]]",
    result: ExportResult,
    selected: Sequence[SelectedShard],
) -> "Generator[tuple[ShardHeader, GameRecord]]":
    """Pass the games through, and show on standard error how many have been exported."""
    total, is_terminal = sum(each.games for each in selected), sys.stderr.isatty()
    interval_s = TERMINAL_INTERVAL_S if is_terminal else LOG_INTERVAL_S
    due_at, line = time.monotonic() + (0 if is_terminal else interval_s), ""
    try:
        for game in games:
            if time.monotonic() >= due_at:
                due_at, done = time.monotonic() + interval_s, result.games + result.skipped
                line = f"Exporting games: {done:,} of {total:,} ({done / total:.0%})"
                print(line, end="\r" if is_terminal else "\n", file=sys.stderr, flush=True)
            yield game
    finally:
        if is_terminal:
            print(" " * len(line), end="\r", file=sys.stderr, flush=True)
