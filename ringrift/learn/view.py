"""Render the status of a learning run as text."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

from ringrift.learn.events import (
    CpuTimeUsed,
    Event,
    JobStarted,
    MatchFailed,
    MatchPlayed,
    PromotionDecided,
    RolledBack,
    RunCreated,
    ShardAdded,
    ShardLost,
    Stage,
    TrainingFailed,
    TrainingFinished,
    TrainingStarted,
)
from ringrift.learn.progress import Candidate, Pairing, Progress, is_model
from ringrift.train.stats.promotion import HEURISTIC
from ringrift.train.stats.rating import Match, Rating
from ringrift.train.stats.scores import NORMAL_95, check_diversity, confidence_interval
from ringrift.train.stats.selection import estimate_ratings
from ringrift.train.stats.velocity import Snapshot, pace, velocity
from ringrift.wire.job import Progress as Advance

_COLUMNS = 100
_SHOWN_CANDIDATES = 12
_SHOWN_CHAMPIONS = 6
_BAR_WIDTH = 24
ANCHOR_ELO = 1200.0


@dataclass(slots=True)
class JobActivity:
    """The stage, core count and latest progress of a running job."""

    stage: Stage | Literal["preparing"]
    description: str
    cores: int
    advance: Advance | None = None


def compute_ratings(progress: Progress) -> dict[str, Rating]:
    """Return ratings by model hash or baseline name, with the heuristic anchored at 1200."""
    matches = [
        Match.from_histogram(
            candidate.sha256, opponent, pairing.histogram, early=is_model(opponent)
        )
        for candidate in progress.candidates
        for opponent, pairing in candidate.pairings.items()
        if check_diversity(pairing.score()) is None
    ]
    return estimate_ratings(matches, HEURISTIC, ANCHOR_ELO)


def render_page(
    progress: Progress, activities: Mapping[int, JobActivity], at_s: float, limit_s: float | None
) -> list[str]:
    """Render the status page: about 25 lines of at most 100 columns."""
    rated = compute_ratings(progress)
    lines = [_format_title(progress, at_s, limit_s), ""]
    lines += [f"  #{item}  {_format_activity(work)}" for item, work in sorted(activities.items())]
    lines += ["", *_format_totals(progress), "", *_format_model_roles(progress, rated), ""]
    lines += _format_candidate_table(progress, rated)
    return [line if len(line) <= _COLUMNS else f"{line[: _COLUMNS - 1]}…" for line in lines]


def format_event(progress: Progress, event: Event) -> list[str]:
    """Format an event for non-interactive output. Routine events produce no lines."""
    at = format_elapsed(event.at_s) if not isinstance(event, RunCreated) else format_elapsed(0)
    match event:
        case TrainingFinished():
            number = progress.candidate(event.sha256).number
            text = (
                f"model {number} trained on {event.rows_drawn:,} samples (reuse "
                f"{event.reuse:.1f}): policy loss {event.policy_loss:.3f}, value loss "
                f"{event.value_loss:.3f}, {event.seconds:.0f} s"
            )
        case MatchPlayed():
            candidate = progress.candidate(event.candidate)
            pairing = candidate.pairings[event.opponent]
            against = progress.display_name(event.opponent)
            text = f"model {candidate.number} against {against}: {format_score(pairing)}"
            text += _format_warm_start_label(progress)
        case PromotionDecided():
            number = progress.candidate(event.candidate).number
            text = f"model {number} {event.decision} ({event.reason})"
        case MatchFailed():
            number = progress.candidate(event.candidate).number
            against = progress.display_name(event.opponent)
            text = f"model {number} could not be evaluated against {against}: {event.reason}"
        case TrainingFailed():
            text = event.reason
        case ShardLost():
            text = (
                f"shard {event.sha256} is missing or damaged "
                f"({progress.lost_games} games lost so far)"
            )
        case RolledBack():
            number = progress.candidate(event.champion).number
            text = f"training rolled back to model {number}: {event.reason}"
        case RunCreated() | JobStarted() | ShardAdded() | TrainingStarted() | CpuTimeUsed():
            return []
    return [f"{at}  {text}"]


def format_elapsed(seconds: float) -> str:
    """Format a duration as h:mm:ss."""
    whole = int(seconds)
    return f"{whole // 3600}:{whole // 60 % 60:02}:{whole % 60:02}"


def format_score(pairing: Pairing) -> str:
    """Format a win rate with its 95% confidence interval."""
    share, low, high = confidence_interval(pairing.histogram)
    games = len(pairing.blocks) * pairing.rotations
    return f"{share:.1%} [{low:.1%}, {high:.1%}] of {games} games"


def format_status_line(
    progress: Progress, at_s: float, activities: Iterable[JobActivity] = ()
) -> str:
    """Summarize the run in one line.

    The decision rate shows progress on large boards, where a game can take minutes.
    """
    rate = sum(
        work.advance.figures.get("decisions_per_s", 0.0)
        for work in activities
        if work.stage == "selfplay" and work.advance is not None
    )
    speed = f" ({rate:,.0f} decisions/s)" if rate else ""
    return (
        f"{format_elapsed(at_s)}  {progress.games:,} games{speed}, {progress.full_rows:,} "
        "full-search samples, "
        f"{len(progress.candidates)} models, {progress.new_rows:,} of "
        f"{progress.required_samples:,} new samples for the next training job"
    )


def _format_title(progress: Progress, at_s: float, limit_s: float | None) -> str:
    limit = "" if limit_s is None else f" of {format_elapsed(limit_s)}"
    settings = progress.settings
    run = f"{settings.config}, seed {settings.seed}{_format_warm_start_label(progress)}"
    return f"ringrift learn {run}: {format_elapsed(at_s)}{limit} elapsed"


def _format_warm_start_label(progress: Progress) -> str:
    """Return the label that marks the results of a warm-started run."""
    teacher = progress.settings.warm_start
    return f" (warm start: {teacher})" if teacher else ""


def _format_activity(work: JobActivity) -> str:
    text = f"{work.stage:<10}  {work.description}"
    if (advance := work.advance) is None:
        return f"{text}: starting"
    rate = "" if advance.rate is None else f", {advance.rate:,.1f} {advance.unit}/s"
    rates = "".join(
        f", {value:,.0f} {name.removesuffix('_per_s')}/s"
        for name, value in advance.figures.items()
        if name.endswith("_per_s")
    )
    done = f"{advance.done:,} {advance.unit}"
    if work.stage != "selfplay" and advance.total:
        filled = min(_BAR_WIDTH, _BAR_WIDTH * advance.done // advance.total)
        done = f"{'█' * filled}{'·' * (_BAR_WIDTH - filled)} {advance.done:,}/{advance.total:,}"
    return f"{text}: {done}{rate}{rates}"


def _format_totals(progress: Progress) -> list[str]:
    total = sum(progress.core_s.values())
    shares = ", ".join(
        f"{stage} {seconds / total:.0%}" for stage, seconds in sorted(progress.core_s.items())
    )
    newest = progress.newest
    lines = [
        (
            f"  games      {progress.games:,}, {progress.decisions:,} decisions, "
            f"{progress.full_rows:,} full-search samples"
            + (
                f"; {progress.duplicate_shards} duplicate shards"
                if progress.duplicate_shards
                else ""
            )
            + (f"; {progress.lost_games} games lost" if progress.lost_games else "")
        ),
        f"  next model {progress.new_rows:,} of {progress.required_samples:,} new samples",
        f"  CPU time   {shares or 'unknown'}",
    ]
    if newest is not None:
        training = newest.trained
        validation = "unknown"
        if training.holdout_policy_loss is not None and training.holdout_value_loss is not None:
            validation = f"{training.holdout_policy_loss:.3f} and {training.holdout_value_loss:.3f}"
        lines.append(
            f"  last model {training.rows_drawn:,} samples (reuse {training.reuse:.1f}), policy "
            f"{training.policy_loss:.3f}, value {training.value_loss:.3f}, validation {validation}"
        )
    return lines


def _format_model_roles(progress: Progress, rated: Mapping[str, Rating]) -> list[str]:
    selfplay_model = progress.settings.warm_start or "the untrained model"
    if progress.generator is not None:
        selfplay_model = progress.display_name(progress.generator)
    if progress.champion is None:
        champion = "none yet"
    else:
        number = progress.candidate(progress.champion).number
        champion = f"model {number}, Elo {format_elo(rated.get(progress.champion))}"
    champions = [candidate for candidate in progress.candidates if _is_promoted(candidate)]
    before = [str(candidate.number) for candidate in champions[:-1]]
    shown = " → ".join(["…"] * (len(before) > _SHOWN_CHAMPIONS) + before[-_SHOWN_CHAMPIONS:])
    return [
        f"  self-play  {selfplay_model}",
        f"  champion   {champion}" + (f" (after {shown})" if shown else ""),
        f"  velocity   {_format_velocity(champions, rated)}",
    ]


def _format_velocity(champions: Sequence[Candidate], rated: Mapping[str, Rating]) -> str:
    """Format the champions' Elo gain per hour of run time."""
    snapshots = [
        Snapshot(champion.trained.at_s / 3600, rating.elo, rating.standard_error)
        for champion in champions
        if (rating := rated.get(champion.sha256)) is not None
        and rating.elo is not None
        and rating.standard_error
    ]
    found = velocity(snapshots)
    if found is None:
        return "unknown (needs two rated champions)"
    margin = NORMAL_95 * found.standard_error
    return f"{found.elo_per_hour:+,.0f} ± {margin:,.0f} Elo/h (95%, {pace(found)})"


def _is_promoted(candidate: Candidate) -> bool:
    return candidate.verdict is not None and candidate.verdict.decision == "promoted"


def _format_candidate_table(progress: Progress, rated: Mapping[str, Rating]) -> list[str]:
    head = f"  {'model':<9}{'at':>8}  {'Elo ± 95%':<14}{'decision':<11}scores"
    lines = [head] if progress.candidates else []
    for candidate in progress.candidates[-_SHOWN_CANDIDATES:][::-1]:
        decision = "waiting" if candidate.verdict is None else candidate.verdict.decision
        scores = ", ".join(
            f"{confidence_interval(pairing.histogram)[0]:.0%} vs {progress.display_name(opponent)}"
            for opponent, pairing in candidate.pairings.items()
        )
        lines.append(
            f"  {candidate.number:<9}{format_elapsed(candidate.trained.at_s):>8}  "
            f"{format_elo(rated.get(candidate.sha256)):<14}{decision:<11}{scores or 'not played'}"
        )
    return lines


def format_elo(rating: Rating | None) -> str:
    """Format a rating with the margin of its 95% interval, or return "unknown"."""
    if rating is None or rating.elo is None or rating.standard_error is None:
        return "unknown"
    return f"{rating.elo:.0f} ± {NORMAL_95 * rating.standard_error:.0f}"
