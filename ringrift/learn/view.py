"""Render the status of a learning run as text."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

from ringrift.base.format import format_duration, plural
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
from ringrift.learn.progress import Candidate, Progress, is_model
from ringrift.present.models import format_losses, format_match_result
from ringrift.present.table import clip, format_table
from ringrift.present.text import elo
from ringrift.stats.promotion import HEURISTIC
from ringrift.stats.rating import Match, Rating
from ringrift.stats.scores import NORMAL_95, check_diversity, confidence_interval
from ringrift.stats.selection import estimate_ratings
from ringrift.stats.velocity import Snapshot, pace, velocity
from ringrift.wire.job import Progress as Advance
from ringrift.wire.job import format_unit
from ringrift.wire.views import RatingView

_COLUMNS = 100
_SHOWN_CANDIDATES = 12
_SHOWN_CHAMPIONS = 6
_BAR_WIDTH = 24
_TIME_WIDTH = len("2 h 05 min")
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
    return [clip(line, _COLUMNS) for line in lines]


def format_event(progress: Progress, event: Event) -> list[str]:
    """Format an event for non-interactive output. Routine events produce no lines."""
    match event:
        case TrainingFinished():
            number = progress.candidate(event.sha256).number
            seconds = format_duration(event.seconds)
            samples = _format_samples(event)
            text = f"model {number} trained on {samples} in {seconds}: {format_losses(event)}"
        case MatchPlayed():
            candidate = progress.candidate(event.candidate)
            pairing = candidate.pairings[event.opponent]
            against = progress.display_name(event.opponent)
            openings = len(pairing.blocks)
            games = openings * pairing.rotations
            _, low, high = confidence_interval(pairing.histogram)
            result = format_match_result(sum(pairing.blocks), games, openings, low, high)
            text = f"model {candidate.number} against {against}: {result}"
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
                f"({plural(progress.lost_games, 'game')} lost so far)"
            )
        case RolledBack():
            number = progress.candidate(event.champion).number
            text = f"training rolled back to model {number}: {event.reason}"
        case RunCreated() | JobStarted() | ShardAdded() | TrainingStarted() | CpuTimeUsed():
            return []
    return [f"{format_duration(event.at_s):>{_TIME_WIDTH}}  {text}"]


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
        f"{format_duration(at_s):>{_TIME_WIDTH}}  {plural(progress.games, 'game')}{speed}, "
        f"{progress.full_rows:,} full-search samples, "
        f"{plural(len(progress.candidates), 'model')}, {progress.new_rows:,} of "
        f"{progress.required_samples:,} new samples for the next training job"
    )


def _format_title(progress: Progress, at_s: float, limit_s: float | None) -> str:
    limit = "" if limit_s is None else f" of {format_duration(limit_s)}"
    settings = progress.settings
    run = f"{settings.config}, seed {settings.seed}{_format_warm_start_label(progress)}"
    return f"ringrift learn {run}: {format_duration(at_s)}{limit} elapsed"


def _format_warm_start_label(progress: Progress) -> str:
    """Return the label that marks the results of a warm-started run."""
    teacher = progress.settings.warm_start
    return f" (warm start: {teacher})" if teacher else ""


def _format_activity(work: JobActivity) -> str:
    text = f"{work.stage:<10}  {work.description}"
    if (advance := work.advance) is None:
        return f"{text}: starting"
    unit = format_unit(advance.unit)
    rate = "" if advance.rate is None else f", {advance.rate:,.1f} {unit}/s"
    rates = "".join(
        f", {value:,.0f} {name.removesuffix('_per_s')}/s"
        for name, value in advance.figures.items()
        if name.endswith("_per_s")
    )
    done = f"{advance.done:,} {unit}"
    if work.stage != "selfplay" and advance.total:
        filled = min(_BAR_WIDTH, _BAR_WIDTH * advance.done // advance.total)
        done = f"{'█' * filled}{'·' * (_BAR_WIDTH - filled)} {advance.done:,}/{advance.total:,}"
    return f"{text}: {done}{rate}{rates}"


def _format_totals(progress: Progress) -> list[str]:
    total = sum(progress.core_s.values())
    shares = ", ".join(
        f"{stage} {seconds / total:.0%}" for stage, seconds in sorted(progress.core_s.items())
    )
    games = (
        f"{progress.games:,}, {progress.decisions:,} decisions, "
        f"{progress.full_rows:,} full-search samples"
    )
    if progress.duplicate_shards:
        games += f"; {plural(progress.duplicate_shards, 'duplicate shard')}"
    if progress.lost_games:
        games += f"; {plural(progress.lost_games, 'game')} lost"
    lines = [
        f"  games      {games}",
        f"  next model {progress.new_rows:,} of {progress.required_samples:,} new samples",
        f"  CPU time   {shares or 'unknown'}",
    ]
    if (newest := progress.newest) is not None:
        lines.append(f"  last model {_format_samples(newest.trained)}")
        lines.append(f"             {format_losses(newest.trained)}")
    return lines


def _format_model_roles(progress: Progress, rated: Mapping[str, Rating]) -> list[str]:
    selfplay_model = progress.settings.warm_start or "the untrained model"
    if progress.generator is not None:
        selfplay_model = progress.display_name(progress.generator)
    if progress.champion is None:
        champion = "none yet"
    else:
        number = progress.candidate(progress.champion).number
        champion = f"model {number}, Elo {_format_elo(rated.get(progress.champion))}"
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
    def format_row(candidate: Candidate) -> tuple[str, ...]:
        scores = ", ".join(
            f"{confidence_interval(pairing.histogram)[0]:.0%} vs {progress.display_name(opponent)}"
            for opponent, pairing in candidate.pairings.items()
        )
        return (
            str(candidate.number),
            format_duration(candidate.trained.at_s),
            _format_elo(rated.get(candidate.sha256)),
            "waiting" if candidate.verdict is None else candidate.verdict.decision,
            scores or "not played",
        )

    rows = map(format_row, progress.candidates[-_SHOWN_CANDIDATES:][::-1])
    table = format_table(("MODEL", "AT", "ELO ±95%", "DECISION", "SCORES"), rows, right=("AT",))
    return [f"  {line}" for line in table] if progress.candidates else []


def _format_elo(rating: Rating | None) -> str:
    return elo(rating and RatingView(rating.elo, rating.standard_error, rating.games))


def _format_samples(job: TrainingFinished) -> str:
    return f"{job.rows_drawn:,} samples (reuse {job.reuse:.1f})"
