"""Give a run of release 0.6.0 or earlier the record and profile that replace its journal."""

from typing import Final

from msgspec.structs import replace

from ringrift.base.clock import SystemClock
from ringrift.base.errors import UserError
from ringrift.node.lifecycle.bootstrap import STARTUP_ERRORS, random_hex
from ringrift.ops.learn.directory import RunDirectory, RunRecord
from ringrift.ops.learn.legacy.journal import read_journal
from ringrift.ops.learn.legacy.migrate import migrate_legacy_run
from ringrift.ops.learn.legacy.progress import Progress
from ringrift.ops.learn.settings import DEFAULT_PROFILE
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import Settings
from ringrift.wire.presets import TRUNKS

JOURNAL_FILE: Final = "journal"


def convert_legacy_run(directory: RunDirectory) -> RunRecord | None:
    """Return the new record, or None if there is no such run. The journal is left unchanged.

    Raises:
        UserError: The journal is damaged, or the run is in use or cannot be written.
    """
    progress = read_journal(directory.path / JOURNAL_FILE)
    if progress is None:
        return None
    try:
        migrate_legacy_run(directory.path, progress, SystemClock().wall_ms(), random_hex)
    except (OSError, *STARTUP_ERRORS) as error:
        raise UserError(f"Cannot convert the run in {directory.path}: {error}", 1) from error
    run = progress.settings
    record = RunRecord(run.config, run.seed, None, progress.at_s, progress.core_s)
    directory.save_settings(_convert_settings(progress))
    directory.save(record)
    return record


def _convert_settings(progress: Progress) -> Settings:
    run = progress.settings
    settings = load_settings(DEFAULT_PROFILE, {})
    pipeline = replace(
        settings.pipeline,
        configs=(run.config,),
        parallel_games=run.parallel_games,
        games_per_shard=run.games_per_shard,
        full_simulations=run.full_simulations,
        full_root_moves=run.full_considered,
        cheap_simulations=run.cheap_simulations,
        cheap_root_moves=run.cheap_considered,
        full_fraction=run.full_fraction,
        warm_start=run.warm_start,
        network=run.preset if run.preset in TRUNKS and not progress.candidates else "",
        min_new_samples=run.first_rows,
        max_new_samples=run.most_rows,
        new_samples_fraction=run.rows_share,
        max_reuse=run.reuse,
        batch_size=run.batch_size,
        learning_rate=run.learning_rate,
        evaluation_openings=run.gate_openings,
        evaluation_simulations=run.evaluation_simulations,
        evaluation_share=run.evaluation_share,
    )
    return replace(settings, pipeline=pipeline)
