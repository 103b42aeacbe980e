"""How a run stands, as lines of text. Pure: handed the run and what its cores do."""

from collections.abc import Mapping, Sequence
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
from ringrift.learn.progress import Candidate, Pairing, Progress
from ringrift.train.stats.promotion import HEURISTIC
from ringrift.train.stats.rating import (
    Match,
    Rating,
    Snapshot,
    check_diversity,
    confidence_interval,
    fit_ratings,
    pace,
    velocity,
)
from ringrift.wire.job import Progress as Advance

_COLUMNS = 100
_SHOWN_CANDIDATES = 12
_SHOWN_CHAMPIONS = 6
_BAR = 24
ANCHOR_ELO = 1200.0


@dataclass(slots=True)
class JobActivity:
    """What one child does at the moment, on so many `cores`."""

    stage: Stage | Literal["preparing"]
    description: str
    cores: int
    advance: Advance | None = None


def compute_ratings(progress: Progress) -> dict[str, Rating]:
    """Elo of everybody who met somebody, by sha256 or baseline name; the heuristic is 1200."""
    matches = [
        Match.from_histogram(candidate.sha256, opponent, pairing.histogram)
        for candidate in progress.candidates
        for opponent, pairing in candidate.pairings.items()
        if check_diversity(pairing.score()) is None
    ]
    return fit_ratings(matches, HEURISTIC, ANCHOR_ELO)


def render_page(
    progress: Progress, doing: Mapping[int, JobActivity], at_s: float, limit_s: float | None
) -> list[str]:
    """The whole view, about 25 lines of at most 100 columns."""
    rated = compute_ratings(progress)
    lines = [_headline(progress, at_s, limit_s), ""]
    lines += [f"  core {core}  {_activity(work)}" for core, work in sorted(doing.items())]
    lines += ["", *_figures(progress), "", *_people(progress, rated), ""]
    lines += _ladder(progress, rated)
    return [line if len(line) <= _COLUMNS else f"{line[: _COLUMNS - 1]}…" for line in lines]


def format_event(progress: Progress, event: Event) -> list[str]:
    """What is worth a line for people who read a file or a pipe; nothing for most events."""
    at = format_elapsed(event.at_s) if not isinstance(event, RunCreated) else format_elapsed(0)
    match event:
        case TrainingFinished():
            number = progress.candidate(event.sha256).number
            text = (
                f"network {number} trained on {event.rows_drawn:,} rows (reuse "
                f"{event.reuse:.1f}): policy loss {event.policy_loss:.3f}, value loss "
                f"{event.value_loss:.3f}, {event.seconds:.0f} s"
            )
        case MatchPlayed():
            candidate = progress.candidate(event.candidate)
            pairing = candidate.pairings[event.opponent]
            against = progress.display_name(event.opponent)
            text = f"network {candidate.number} against {against}: {format_score(pairing)}"
            text += _warmth(progress)
        case PromotionDecided():
            number = progress.candidate(event.candidate).number
            text = f"network {number} {event.decision} ({event.reason})"
        case MatchFailed():
            number = progress.candidate(event.candidate).number
            against = progress.display_name(event.opponent)
            text = f"network {number} could not be played against {against}: {event.reason}"
        case TrainingFailed():
            text = event.reason
        case ShardLost():
            text = (
                f"shards/{event.sha256}.shard is missing or damaged: its games do not count any "
                f"more ({progress.lost_shards} lost so far)"
            )
        case RolledBack():
            number = progress.candidate(event.champion).number
            text = f"the next fit goes on from network {number}: {event.reason}"
        case RunCreated() | JobStarted() | ShardAdded() | TrainingStarted() | CpuTimeUsed():
            return []
    return [f"{at}  {text}"]


def format_elapsed(seconds: float) -> str:
    """Compute time as h:mm:ss."""
    whole = int(seconds)
    return f"{whole // 3600}:{whole // 60 % 60:02}:{whole % 60:02}"


def format_score(pairing: Pairing) -> str:
    """First places with their 95 % bounds over blocks."""
    share, low, high = confidence_interval(pairing.histogram)
    games = len(pairing.blocks) * pairing.rotations
    return f"{share:.1%} [{low:.1%}, {high:.1%}] of {games} games"


def format_status_line(progress: Progress, at_s: float) -> str:
    """One line on how things stand."""
    return (
        f"{format_elapsed(at_s)}  {progress.games:,} games, {progress.full_rows:,} full rows, "
        f"{len(progress.candidates)} networks, {progress.new_rows:,} of "
        f"{progress.required_samples:,} new rows until the next fit"
    )


def _headline(progress: Progress, at_s: float, limit_s: float | None) -> str:
    left = "" if limit_s is None else f" of {format_elapsed(limit_s)}"
    settings = progress.settings
    began = f"{settings.config}, seed {settings.seed}{_warmth(progress)}"
    return f"ringrift learn {began}: {format_elapsed(at_s)}{left} of work"


def _warmth(progress: Progress) -> str:
    """What is said beside each result of a run that did not begin from noise."""
    teacher = progress.settings.warm_start
    return f" (began with games of {teacher})" if teacher else ""


def _activity(work: JobActivity) -> str:
    text = f"{work.stage:<10}  {work.description}"
    if (advance := work.advance) is None:
        return f"{text}: starting"
    rate = "" if advance.rate is None else f", {advance.rate:,.1f} {advance.unit}/s"
    figures = "".join(
        f", {value:,.0f} {name.removesuffix('_per_s')}/s"
        for name, value in advance.figures.items()
        if name.endswith("_per_s")
    )
    done = f"{advance.done:,} {advance.unit}"
    if work.stage != "selfplay" and advance.total:
        filled = min(_BAR, _BAR * advance.done // advance.total)
        done = f"{'█' * filled}{'·' * (_BAR - filled)} {advance.done:,}/{advance.total:,}"
    return f"{text}: {done}{rate}{figures}"


def _figures(progress: Progress) -> list[str]:
    total = sum(progress.core_s.values())
    shares = ", ".join(
        f"{stage} {seconds / total:.0%}" for stage, seconds in sorted(progress.core_s.items())
    )
    newest = progress.newest
    lines = [
        (
            f"  games      {progress.games:,}, {progress.decisions:,} decisions, "
            f"{progress.full_rows:,} full rows"
            + (
                f"; {progress.duplicate_shards} shards repeated games"
                if progress.duplicate_shards
                else ""
            )
            + (f"; {progress.lost_shards} games lost" if progress.lost_shards else "")
        ),
        f"  next fit   {progress.new_rows:,} of {progress.required_samples:,} new rows",
        f"  core time  {shares or 'unknown'}",
    ]
    if newest is not None:
        fit = newest.trained
        held = "unknown"
        if fit.holdout_policy_loss is not None and fit.holdout_value_loss is not None:
            held = f"{fit.holdout_policy_loss:.3f} and {fit.holdout_value_loss:.3f}"
        lines.append(
            f"  last fit   {fit.rows_drawn:,} rows (reuse {fit.reuse:.1f}), policy "
            f"{fit.policy_loss:.3f}, value {fit.value_loss:.3f}, held out {held}"
        )
    return lines


def _people(progress: Progress, rated: Mapping[str, Rating]) -> list[str]:
    plays = progress.settings.warm_start or "the untrained network"
    if progress.generator is not None:
        plays = progress.display_name(progress.generator)
    if progress.champion is None:
        champion = "none yet"
    else:
        number = progress.candidate(progress.champion).number
        champion = f"network {number}, Elo {format_elo(rated.get(progress.champion))}"
    champions = [candidate for candidate in progress.candidates if _promoted(candidate)]
    before = [str(candidate.number) for candidate in champions[:-1]]
    shown = " → ".join(["…"] * (len(before) > _SHOWN_CHAMPIONS) + before[-_SHOWN_CHAMPIONS:])
    return [
        f"  generator  {plays}",
        f"  champion   {champion}" + (f" (after {shown})" if shown else ""),
        f"  velocity   {_velocity(champions, rated)}",
    ]


def _velocity(champions: Sequence[Candidate], rated: Mapping[str, Rating]) -> str:
    """Elo of champions over compute time."""
    snapshots = [
        Snapshot(champion.trained.at_s / 3600, rating.elo, rating.standard_error)
        for champion in champions
        if (rating := rated.get(champion.sha256)) is not None
        and rating.elo is not None
        and rating.standard_error
    ]
    found = velocity(snapshots)
    if found is None:
        return "unknown: it takes two rated champions"
    return f"{found.elo_per_hour:+,.0f} ± {found.standard_error:,.0f} Elo/h ({pace(found)})"


def _promoted(candidate: Candidate) -> bool:
    return candidate.verdict is not None and candidate.verdict.decision == "promoted"


def _ladder(progress: Progress, rated: Mapping[str, Rating]) -> list[str]:
    head = f"  {'network':<9}{'at':>8}  {'Elo':<14}{'decision':<11}scores"
    lines = [head] if progress.candidates else []
    for candidate in progress.candidates[-_SHOWN_CANDIDATES:][::-1]:
        decision = "waiting" if candidate.verdict is None else candidate.verdict.decision
        scores = ", ".join(
            f"{confidence_interval(pairing.histogram)[0]:.0%} v {progress.display_name(opponent)}"
            for opponent, pairing in candidate.pairings.items()
        )
        lines.append(
            f"  {candidate.number:<9}{format_elapsed(candidate.trained.at_s):>8}  "
            f"{format_elo(rated.get(candidate.sha256)):<14}{decision:<11}{scores or 'not played'}"
        )
    return lines


def format_elo(rating: Rating | None) -> str:
    """Elo with its standard error; unknown is unknown."""
    if rating is None or rating.elo is None or rating.standard_error is None:
        return "unknown"
    return f"{rating.elo:.0f} ± {rating.standard_error:.0f}"
