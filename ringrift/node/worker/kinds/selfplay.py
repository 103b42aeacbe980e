"""Self-play: generate games and register them shard by shard while the job runs."""

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.work import SelfplayOptions, SelfplayOutcome, SelfplayWork
from ringrift.node.data.blobs import BlobError
from ringrift.node.worker.kinds.base import BuildContext, JobError, ResultContext, WorkHandler
from ringrift.train.base.header import benefits_from_gpu
from ringrift.wire import game_files
from ringrift.wire.job import UNTRAINED, SelfplayDone, SelfplayJob, ShardWritten

RANDOM_OPENINGS, BRANCH_SHARE = 0.9, 0.3
"""The fractions of games that start with random turns or from a position of an earlier game."""


class SelfplayHandler(WorkHandler[SelfplayWork, SelfplayJob, SelfplayDone]):
    """Self-play jobs, which resume the unfinished games that earlier jobs left in the cache."""

    result_type = SelfplayDone
    preemptible = True
    unique_run_id = True  # Game IDs include the run ID and must never repeat.

    def list_inputs(self, work: SelfplayWork) -> Sequence[str | None]:
        return [work.weights, work.opponent_model]

    def list_optional_inputs(self, work: SelfplayWork) -> Collection[str | None]:
        return [work.opponent_model]

    def drop_inputs(self, work: SelfplayWork, failures: Mapping[str, BlobError]) -> SelfplayWork:
        if not work.options or work.opponent_model not in failures:
            return work
        return work.with_options(replace(work.options, opponent=None, opponent_share=0.0))

    def build_job(self, work: SelfplayWork, context: BuildContext) -> SelfplayJob:
        options = work.options or SelfplayOptions()
        opponent = work.opponent_model and context.resolve(work.opponent_model)
        return SelfplayJob(
            config=context.config,
            run_id=context.run_id,
            games=work.games,
            out_dir=str(context.out_dir),
            weights=None if work.weights is None else context.resolve(work.weights),
            teacher=work.active_teacher,
            threads=context.threads,
            parallel_games=work.parallel_games,
            games_per_shard=work.games_per_shard,
            full_simulations=work.full_simulations,
            full_considered=work.full_considered,
            cheap_simulations=work.cheap_simulations,
            cheap_considered=work.cheap_considered,
            full_fraction=work.full_fraction,
            random_openings=RANDOM_OPENINGS,
            balanced_openings=True,
            branch_share=BRANCH_SHARE,
            shorten_decided=True,
            greedy=True,
            rule=work.rule,
            temperature=options.temperature,
            opponent=opponent or options.opponent,
            opponent_share=options.opponent_share,
            carry=str(context.cache_dir / f"{context.run_id}.carry"),
            adopt=tuple(map(str, sorted(context.cache_dir.glob("*.carry")))),
            ongoing=True,
            reloadable=True,
            recent_games_dir=str(context.cache_root / game_files.DIRECTORY),
        )

    def build_outcome(
        self, job: SelfplayJob, result: SelfplayDone, context: ResultContext
    ) -> SelfplayOutcome:
        min_games = 1 if context.preempted else job.games
        if result.games != context.registered_games or result.games < min_games:
            raise JobError(
                f"game count mismatch: {job.games} requested, {result.games} reported, "
                f"{context.registered_games} registered"
            )
        return SelfplayOutcome.from_result(result)

    def describe_shard(self, job: SelfplayJob, line: ShardWritten) -> ShardFacts:
        if line.run_id != job.run_id:
            raise JobError(f"shard has run ID {line.run_id}, expected {job.run_id}")
        return ShardFacts(
            sha256=line.sha256,
            bytes=line.bytes,
            config=job.config,
            run_id=line.run_id,
            first_game=line.first_game,
            games=line.games,
            decisions=line.decisions,
            full_rows=line.full_rows,
            steps=line.steps,
            source=UNTRAINED if job.weights is None else job.weights.sha256,
        )

    def count_useful_gpus(self, job: SelfplayJob) -> int:
        return int(job.weights is not None and benefits_from_gpu(Path(job.weights.path)))
