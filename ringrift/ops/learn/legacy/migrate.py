"""Migrate a legacy run, which has only a journal, to a standalone node.

Files in `shards/` and `models/` become blobs, and the journal becomes cluster state. Writing the
node identity commits the migration, so a crash leaves either the legacy run or the new node.
"""

import shutil
from collections.abc import Callable
from contextlib import suppress
from itertools import accumulate
from math import ceil
from pathlib import Path

from ringrift.base.writing import create_directory
from ringrift.cluster.state.commands import truncate_reason
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.models import Check, ConfigRow, Model, Verdict
from ringrift.cluster.state.shards import Shard, ShardFacts
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationOutcome, TrainingOutcome
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.lifecycle.cluster_switch import stage_log, switch_cluster
from ringrift.node.lifecycle.recovery import InitialVoter, build_initial_entry
from ringrift.node.worker.workspace import CACHE_DIRECTORY
from ringrift.ops.learn.legacy.events import (
    PromotionDecided,
    Settings,
    ShardAdded,
    ShardLost,
    TrainingFinished,
)
from ringrift.ops.learn.legacy.progress import Pairing, Progress, is_model
from ringrift.settings.directory import Identity, NodePaths, lock_data_directory, read_identity
from ringrift.wire.job import UNTRAINED

UNKNOWN_DATASET = "0" * 64
"""Placeholder dataset hash for migrated models. The journal does not record the real hash."""


def migrate_legacy_run(
    directory: Path,
    progress: Progress,
    now_ms: int,
    hex_digits: Callable[[int], str],
) -> None:
    """Migrate `directory` unless it has a node. Lost shards are removed from `progress`.

    Raises:
        PathError, DiskFullError: The migration failed and was not committed.
    """
    paths = NodePaths(directory)
    with lock_data_directory(paths):
        if read_identity(paths) is None and (progress.shards or progress.candidates):
            _import_files(paths, progress)
            identity = Identity(f"learn-{hex_digits(6)}", hex_digits(32), 0)
            began_ms = now_ms - int(1000 * progress.at_s)
            state = build_cluster_state(
                progress, identity.node_id, began_ms, BlobStore(paths.blobs)
            )
            voter = InitialVoter(identity.node_id, "learn", None)
            entry = build_initial_entry(state, voter, state.term + 1, now_ms)
            stage_log(paths, identity, state, entry)
            switch_cluster(paths, identity)
        if read_identity(paths) is not None:
            _remove_legacy_files(paths, progress)


def _import_files(paths: NodePaths, progress: Progress) -> None:
    """Add shards and models to the blob store, and move carry files to the node's cache."""
    blobs, models = BlobStore(paths.blobs), paths.data / "models"
    for shard in list(progress.shards.values()):
        try:
            blobs.add(paths.data / f"shards/{shard.sha256}.shard", shard.sha256, shard.bytes)
        except BlobError:
            progress.apply(ShardLost(shard.sha256, progress.at_s))
    for candidate in progress.candidates:
        state = candidate.trained.state_sha256
        for name, sha256 in (("safetensors", candidate.sha256), ("state", state)):
            source = models / f"{sha256}.{name}"
            if sha256 is not None and source.exists():
                blobs.add(source, sha256, source.stat().st_size)
    cache = paths.work / CACHE_DIRECTORY / progress.settings.config
    create_directory(cache)
    for unfinished in paths.data.glob("unfinished-*.carry"):
        unfinished.replace(cache / unfinished.name)


def _remove_legacy_files(paths: NodePaths, progress: Progress) -> None:
    """Delete migrated files and partial work. Files that the journal lacks may be the user's."""
    folder = paths.data / "shards"
    shards = [path for path in folder.glob("*.shard") if path.stem in progress.shards]
    if not shards:
        return
    for old in (paths.work / "fit", paths.work / "exports"):
        shutil.rmtree(old, ignore_errors=True)
    for candidate in progress.candidates:
        if (state := candidate.trained.state_sha256) is not None:
            (paths.data / "models" / f"{state}.state").unlink(missing_ok=True)
    for shard in shards:  # These go last, so that an interrupted removal is repeated.
        shard.unlink()
    with suppress(OSError):
        folder.rmdir()


def build_cluster_state(
    progress: Progress, node: str, began_ms: int, blobs: BlobStore
) -> ClusterState:
    """Build the state that a standalone node would have after this run."""
    state, config = ClusterState(), progress.settings.config
    state.members.rows[node] = Member(id=node, name="learn", role="voter")
    shards = list(progress.shards.values())
    state.configs.rows[config] = ConfigRow(
        name=config,
        mode="active",
        generation=len(progress.candidates),
        generator=progress.generator,
        champion=progress.champion,
        games_fitted=_count_games_seen(shards, progress.seen_rows),
        rows_fitted=progress.seen_rows,
    )
    for added in shards:
        state.index += 1
        state.shards.register(
            Shard(
                facts=_build_shard_facts(added, config),
                index=state.index,
                at_ms=began_ms + int(1000 * added.at_s),
                item=0,
                late=False,
                maker=node,
            )
        )
    for candidate in progress.candidates:
        state.index += 1
        training, decision = candidate.trained, candidate.verdict
        state.models.publish(
            Model(
                sha256=training.sha256,
                config=config,
                generation=candidate.number,
                parent=training.parent,
                index=state.index,
                at_ms=began_ms + int(1000 * training.at_s),
                item=0,
                maker=node,
                games_seen=_count_games_seen(shards, training.seen_rows),
                rows_seen=training.seen_rows,
                training=_build_training_outcome(training, progress.settings, blobs),
                matches={
                    name: _build_evaluation_outcome(name, played)
                    for name, played in candidate.pairings.items()
                },
                verdict=None if decision is None else _build_verdict(decision),
            )
        )
    state.index, state.term, state.voters = state.index + 1, 1, (node,)
    state.check()
    return state


def _count_games_seen(shards: list[ShardAdded], rows: int) -> int:
    """Count the games in the shards that hold the first `rows` full-search samples."""
    known = accumulate((shard.full_rows for shard in shards), initial=0)
    return sum(s.games for s, before in zip(shards, known, strict=False) if before < rows)


def _build_shard_facts(added: ShardAdded, config: str) -> ShardFacts:
    return ShardFacts(
        sha256=added.sha256,
        bytes=added.bytes,
        config=config,
        run_id=added.run_id,
        first_game=added.first_game,
        games=added.games,
        decisions=added.decisions,
        full_rows=added.full_rows,
        steps=added.steps,
        source=added.generator or UNTRAINED,
    )


def _build_training_outcome(
    training: TrainingFinished, settings: Settings, blobs: BlobStore
) -> TrainingOutcome:
    return TrainingOutcome(
        model=training.sha256,
        bytes=blobs.path(training.sha256).stat().st_size if blobs.has(training.sha256) else 0,
        dataset=UNKNOWN_DATASET,
        rows=training.rows,
        rows_drawn=training.rows_drawn,
        steps=ceil(training.rows_drawn / settings.batch_size),
        reuse=training.reuse,
        policy_loss=training.policy_loss,
        value_loss=training.value_loss,
        holdout_policy_loss=training.holdout_policy_loss,
        holdout_value_loss=training.holdout_value_loss,
        parameters_changed=settings.learning_rate > 0,
        seconds=training.seconds,
        state=training.state_sha256,
    )


def _build_evaluation_outcome(opponent: str, pairing: Pairing) -> EvaluationOutcome:
    score = pairing.score()
    return EvaluationOutcome(
        histogram=pairing.histogram,
        distinct_openings=score.distinct_openings or 0,
        distinct_games=score.distinct_games or 0,
        seconds=pairing.seconds,
        early=is_model(opponent),
    )


def _build_verdict(decision: PromotionDecided) -> Verdict:
    checks = tuple(
        Check(name[:200], required[:200], actual[:200], passed)
        for name, required, actual, passed in decision.checks
    )
    reason = decision.reason or "; ".join(
        f"{c.name}: {c.actual}" for c in checks if c.passed is False
    )
    return Verdict(decision.decision, decision.against, checks, truncate_reason(reason))
