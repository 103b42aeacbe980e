"""Create or resume a run, and derive its node settings."""

from typing import Literal

import msgspec

from ringrift import __version__
from ringrift.base.errors import UserError
from ringrift.engine.config import Config, EngineError
from ringrift.learn.events import RunCreated, Settings
from ringrift.learn.journal import Journal, JournalError
from ringrift.learn.progress import Progress, replay_events
from ringrift.settings import schema as node
from ringrift.wire.job import Teacher
from ringrift.wire.presets import TRUNKS


class StartError(UserError, ValueError):
    """The options are invalid or conflict with the existing run."""


def build_run_settings(
    config: str, seed: int, learning_rate: float | None, warm_start: Teacher | Literal[""] = ""
) -> Settings:
    """Build run settings from command-line options. Raise StartError if they are invalid."""
    try:
        settings = Settings(config=Config.parse(config).name, seed=seed, warm_start=warm_start)
    except EngineError as error:
        raise StartError(f"config: {error}") from error
    if learning_rate is None:
        return settings
    if not 0 <= learning_rate <= 1:
        raise StartError(f"--learning-rate must be between 0 and 1, got {learning_rate:g}.")
    return msgspec.structs.replace(settings, learning_rate=learning_rate)


def create_or_resume_run(
    journal: Journal, settings: Settings, *, explicit_rate: bool = False
) -> Progress:
    """Return the journal's run, creating it with `settings` if the journal is empty.

    Raises:
        StartError: The existing run has a different configuration, seed, requested warm start or
            (if `explicit_rate`) learning rate.
        JournalError: The journal does not describe a run.
        OSError: The journal cannot be written.
    """
    if not journal.events:
        journal.append(RunCreated(settings, __version__))
    try:
        progress = replay_events(journal.events)
    except ValueError as error:
        raise JournalError(f"This directory cannot be used: {error}") from error
    assert progress is not None
    existing = progress.settings
    if (existing.config, existing.seed) != (settings.config, settings.seed) or (
        explicit_rate and existing.learning_rate != settings.learning_rate
    ):
        raise StartError(
            f"This directory already has a {existing.config} run with seed {existing.seed} and "
            f"learning rate {existing.learning_rate:g}. Use the same options, or choose another "
            "--out."
        )
    if settings.warm_start not in ("", existing.warm_start):
        origin = f"{existing.warm_start} games" if existing.warm_start else "random weights"
        raise StartError(f"The existing run started from {origin}. Choose another --out.")
    return progress


GAMES_PER_ITEM = 10_000
"""Games per self-play work item, chosen so that a job runs until the model changes.

Starting a new job takes as long as playing dozens of games.
"""


def build_node_settings(progress: Progress, cores: int, command: tuple[str, ...]) -> node.Settings:
    """Return the run's node settings. A non-empty `command` overrides the job command."""
    run = progress.settings
    return node.Settings(
        profile="learn",
        # This run is interactive, so favor progress over resource reserves.
        node=node.NodeSettings(disk_floor_bytes=0, memory_tiers=(90.0, 95.0, 97.0, 99.0)),
        worker=node.WorkerSettings(
            slots=cores, command=command, heartbeat_timeout_s=120.0, stop_grace_s=60.0
        ),
        pipeline=node.PipelineSettings(
            configs=(run.config,),
            selfplay_games_per_item=GAMES_PER_ITEM,
            parallel_games=run.parallel_games,
            games_per_shard=run.games_per_shard,
            full_simulations=run.full_simulations,
            full_considered=run.full_considered,
            cheap_simulations=run.cheap_simulations,
            cheap_considered=run.cheap_considered,
            full_fraction=run.full_fraction,
            warm_start=run.warm_start,
            network=run.preset if run.preset in TRUNKS and not progress.candidates else "",
            fit_first_rows=run.first_rows,
            fit_most_rows=run.most_rows,
            fit_rows_share=run.rows_share,
            max_reuse=run.reuse,
            batch_size=run.batch_size,
            learning_rate=run.learning_rate,
            evaluation_openings=run.gate_openings,
            evaluation_simulations=run.evaluation_simulations,
            evaluation_share=run.evaluation_share,
            rating_precision=0.0,  # The journal records only promotion matches.
        ),
    )
