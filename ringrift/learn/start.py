"""Begins a run in a directory, or takes up the one that is there; says what its node is set to."""

from typing import Literal

import msgspec

from ringrift import __version__
from ringrift.engine.config import Config, EngineError
from ringrift.learn.events import RunCreated, Settings
from ringrift.learn.journal import Journal, JournalError
from ringrift.learn.progress import Progress, replay_events
from ringrift.node.runtime import settings as node
from ringrift.wire.job import Teacher
from ringrift.wire.presets import TRUNKS


class StartError(ValueError):
    """Wishes that do not fit each other or the run that is there; one sentence."""


def build_run_settings(
    config: str, seed: int, learning_rate: float | None, warm_start: Teacher | Literal[""] = ""
) -> Settings:
    """The settings that these wishes make; raises StartError when they are bad."""
    try:
        settings = Settings(config=Config.parse(config).name, seed=seed, warm_start=warm_start)
    except EngineError as error:
        raise StartError(f"config: {error}") from error
    if learning_rate is None:
        return settings
    if not 0 <= learning_rate <= 1:
        raise StartError(f"learning-rate is {learning_rate:g}; it must lie in 0 to 1.")
    return msgspec.structs.replace(settings, learning_rate=learning_rate)


def create_or_resume_run(
    journal: Journal, settings: Settings, *, explicit_rate: bool = False
) -> Progress:
    """The run of `journal`, founded now with `settings` if it is empty.

    Raises StartError when a run of another config or seed is there, one that began otherwise than
    with a wished warm start, or, with `explicit_rate`, one of another learning rate; JournalError when
    the journal is of no run; OSError when it is full.
    """
    if not journal.events:
        journal.append(RunCreated(settings, __version__))
    try:
        progress = replay_events(journal.events)
    except ValueError as error:
        raise JournalError(f"This directory cannot be used: {error}") from error
    assert progress is not None
    there = progress.settings
    if (there.config, there.seed) != (settings.config, settings.seed) or (
        explicit_rate and there.learning_rate != settings.learning_rate
    ):
        raise StartError(
            f"a run of {there.config} with seed {there.seed} and learning rate "
            f"{there.learning_rate:g} is there already; name these, or choose another --out."
        )
    if settings.warm_start not in ("", there.warm_start):
        began = f"games of {there.warm_start}" if there.warm_start else "random weights"
        raise StartError(f"the run that is there began with {began}; choose another --out.")
    return progress


GAMES_PER_ITEM = 10_000
"""A child plays until another network does: each start of one costs the time of dozens of games."""


def node_settings(progress: Progress, cores: int, command: tuple[str, ...]) -> node.Settings:
    """What the run's node is set to; `command` is that of its children, () for the usual one."""
    run = progress.settings
    return node.Settings(
        profile="learn",
        # Somebody watches this run, and would rather have it go on than spare the machine.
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
        ),
    )
