"""Takes over a run that was made before runs had nodes: its games, networks, matches and decisions.

Such a run kept its files in `shards/` and `models/` and decided by its journal. They become the
blobs, and the state, of a new cluster of one. Until its identity is written nothing has changed, so
that a kill at any moment leaves either the old run or the new node, and the next start goes on.
"""

import shutil
from collections.abc import Callable
from itertools import accumulate
from math import ceil
from pathlib import Path

from ringrift.learn.events import (
    Event,
    PromotionDecided,
    Settings,
    ShardAdded,
    ShardLost,
    TrainingFinished,
)
from ringrift.learn.progress import Pairing, Progress, is_model
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.lifecycle.recovery import (
    InitialVoter,
    build_initial_entry,
    stage_log,
    switch_cluster,
)
from ringrift.node.runtime.directory import Identity, NodePaths, lock_data_directory, read_identity
from ringrift.node.state.commands import truncate_reason
from ringrift.node.state.members import Member
from ringrift.node.state.models import Check, ConfigRow, Model, Verdict
from ringrift.node.state.shards import Shard, ShardFacts
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import EvaluationOutcome, TrainingOutcome
from ringrift.node.worker.jobs import UNTRAINED
from ringrift.node.worker.workspace import CACHE_DIRECTORY
from ringrift.train.base.artifacts import create_directory

UNKNOWN_DATASET = "0" * 64
"""Journals did not say which games a fit could draw from."""


def migrate_legacy_run(
    directory: Path,
    progress: Progress,
    record_event: Callable[[Event], object],
    now_ms: int,
    hex_digits: Callable[[int], str],
) -> None:
    """Make a node's directory of that of an old run, if it is one; `remember` hears of lost games.

    Raises PathError or DiskFullError, with nothing changed.
    """
    paths = NodePaths(directory)
    with lock_data_directory(paths):
        if read_identity(paths) is None and (progress.shards or progress.candidates):
            _take_files(paths, progress, record_event)
            identity = Identity(f"learn-{hex_digits(6)}", hex_digits(32), 0)
            began_ms = now_ms - int(1000 * progress.at_s)
            state = build_cluster_state(
                progress, identity.node_id, began_ms, BlobStore(paths.blobs)
            )
            founder = InitialVoter(identity.node_id, "learn", None)
            founding = build_initial_entry(state, founder, state.term + 1, now_ms)
            stage_log(paths, identity, state, founding)
            switch_cluster(paths, identity)
        if read_identity(paths) is not None:
            _leave(paths)


def _take_files(paths: NodePaths, progress: Progress, remember: Callable[[Event], object]) -> None:
    """Have every file of the run among the node's blobs, too."""
    blobs, models = BlobStore(paths.blobs), paths.data / "models"
    for shard in list(progress.shards.values()):
        try:
            blobs.add(paths.data / f"shards/{shard.sha256}.shard", shard.sha256, shard.bytes)
        except BlobError:
            remember(ShardLost(shard.sha256, progress.at_s))
    for candidate in progress.candidates:
        state = candidate.trained.state_sha256
        for name, sha256 in (("safetensors", candidate.sha256), ("state", state)):
            source = models / f"{sha256}.{name}"
            if sha256 is not None and source.exists():
                blobs.add(source, sha256, source.stat().st_size)
    kept = paths.work / CACHE_DIRECTORY / progress.settings.config
    create_directory(kept)
    for unfinished in paths.data.glob("unfinished-*.carry"):
        unfinished.replace(kept / unfinished.name)


def _leave(paths: NodePaths) -> None:
    """Remove what the node does not read: names of files that it has, and work half done."""
    for old in (paths.data / "shards", paths.work / "fit", paths.work / "exports"):
        shutil.rmtree(old, ignore_errors=True)
    for state in (paths.data / "models").glob("*.state"):
        state.unlink(missing_ok=True)


def build_cluster_state(
    progress: Progress, node: str, began_ms: int, blobs: BlobStore
) -> ClusterState:
    """What a cluster of one node would have decided, had it made this run."""
    state, config = ClusterState(), progress.settings.config
    state.members.rows[node] = Member(id=node, name="learn", role="voter")
    shards = list(progress.shards.values())
    state.configs.rows[config] = ConfigRow(
        name=config,
        mode="active",
        generation=len(progress.candidates),
        generator=progress.generator,
        champion=progress.champion,
        games_fitted=_games_seen(shards, progress.seen_rows),
        rows_fitted=progress.seen_rows,
    )
    for kept in shards:
        state.index += 1
        state.shards.register(
            Shard(
                facts=_facts(kept, config),
                index=state.index,
                at_ms=began_ms + int(1000 * kept.at_s),
                item=0,
                late=False,
                maker=node,
            )
        )
    for candidate in progress.candidates:
        state.index += 1
        fit, ruled = candidate.trained, candidate.verdict
        state.models.publish(
            Model(
                sha256=fit.sha256,
                config=config,
                generation=candidate.number,
                parent=fit.parent,
                index=state.index,
                at_ms=began_ms + int(1000 * fit.at_s),
                item=0,
                maker=node,
                games_seen=_games_seen(shards, fit.seen_rows),
                rows_seen=fit.seen_rows,
                training=_outcome(fit, progress.settings, blobs),
                matches={name: _match(name, played) for name, played in candidate.pairings.items()},
                verdict=None if ruled is None else _verdict(ruled),
            )
        )
    state.index, state.term, state.voters = state.index + 1, 1, (node,)
    state.check()
    return state


def _games_seen(shards: list[ShardAdded], rows: int) -> int:
    """The games that a fit of so many rows knew: rows are counted in the order of the shards."""
    known = accumulate((shard.full_rows for shard in shards), initial=0)
    return sum(s.games for s, before in zip(shards, known, strict=False) if before < rows)


def _facts(kept: ShardAdded, config: str) -> ShardFacts:
    return ShardFacts(
        sha256=kept.sha256,
        bytes=kept.bytes,
        config=config,
        run_id=kept.run_id,
        first_game=kept.first_game,
        games=kept.games,
        decisions=kept.decisions,
        full_rows=kept.full_rows,
        steps=kept.steps,
        source=kept.generator or UNTRAINED,
    )


def _outcome(fit: TrainingFinished, settings: Settings, blobs: BlobStore) -> TrainingOutcome:
    return TrainingOutcome(
        model=fit.sha256,
        bytes=blobs.path(fit.sha256).stat().st_size if blobs.has(fit.sha256) else 0,
        dataset=UNKNOWN_DATASET,
        rows=fit.rows,
        rows_drawn=fit.rows_drawn,
        steps=ceil(fit.rows_drawn / settings.batch_size),
        reuse=fit.reuse,
        policy_loss=fit.policy_loss,
        value_loss=fit.value_loss,
        holdout_policy_loss=fit.holdout_policy_loss,
        holdout_value_loss=fit.holdout_value_loss,
        parameters_changed=settings.learning_rate > 0,
        seconds=fit.seconds,
        state=fit.state_sha256,
    )


def _match(opponent: str, pairing: Pairing) -> EvaluationOutcome:
    score = pairing.score()
    return EvaluationOutcome(
        histogram=pairing.histogram,
        distinct_openings=score.distinct_openings or 0,
        distinct_games=score.distinct_games or 0,
        seconds=pairing.seconds,
        early=is_model(opponent),
    )


def _verdict(ruled: PromotionDecided) -> Verdict:
    checks = tuple(
        Check(name[:200], required[:200], actual[:200], passed)
        for name, required, actual, passed in ruled.checks
    )
    reason = ruled.reason or "; ".join(f"{c.name}: {c.actual}" for c in checks if c.passed is False)
    return Verdict(ruled.decision, ruled.against, checks, truncate_reason(reason))
