"""Decide which title a candidate plays for, and in which order a title's candidates are tested.

A small model plays for the CPU title, and the winner then plays the champion. A GPU model
plays the champion, unless it is fast enough to be served and its track is due a try at that.
"""

from itertools import islice, takewhile
from typing import Final, NamedTuple

from msgspec import UNSET

from ringrift.cluster.pipeline.cluster.tracks import (
    can_serve_on_cpu,
    find_track,
    is_gpu_model,
    iter_track,
)
from ringrift.cluster.pipeline.evaluation.matches import (
    Challenge,
    list_promotion_matches,
    needs_equal_time,
)
from ringrift.cluster.pipeline.models.growth import is_unfinished
from ringrift.cluster.pipeline.models.titles import find_holder, find_reference
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CHAMPION, CPU_CHAMPION, TITLE_NAMES
from ringrift.cluster.state.work import RATING_PREFIX
from ringrift.wire.actions import TitleName

MAX_SCANNED_MODELS: Final = 200
"""Bounds the searches for a track's last test, because most models are never tested."""


class TitleQueue(NamedTuple):
    """A title's candidates.

    Attributes:
        challengers: The current test, if one has started, and then the others in turn.
        skipped: The candidates that will not be tested, with the reasons.
    """

    challengers: list[Challenge]
    skipped: list[tuple[Model, str]]


def find_challenge(state: ClusterState, model: Model) -> Challenge:
    """Return the title that a candidate plays for next, and its holder."""
    title = _choose_title(state, model)
    holder = find_holder(state, model.config, title)
    return Challenge(model, title, None if holder is None else holder.sha256)


def _choose_title(state: ClusterState, model: Model) -> TitleName:
    served = find_holder(state, model.config, CPU_CHAMPION)
    if served is None or served.sha256 == model.sha256:
        return CHAMPION
    if not is_gpu_model(state, model):
        return CPU_CHAMPION
    if (tests := state.models.title_tests.get(model.sha256)) is not None:
        return CPU_CHAMPION if tests.get(CPU_CHAMPION) == served.sha256 else CHAMPION
    can_try = can_serve_on_cpu(state, model) and not _has_played(model)
    return CPU_CHAMPION if can_try and _is_due_for_cpu_title(state, model, served) else CHAMPION


def _is_due_for_cpu_title(state: ClusterState, model: Model, served: Model) -> bool:
    """Return whether the CPU champion is a GPU track's reference, or its champion has not tried.

    If every candidate had to win at equal time first, the track might never advance. A promoted
    model has its verdict and cannot be tested again, so its first successor tries in its place.
    """
    track = find_track(state, model)
    reference = find_reference(state, model)
    if reference is None or find_track(state, reference) != track:
        return False
    models = islice(iter_track(state, model.config, track), MAX_SCANNED_MODELS)
    since = takewhile(lambda other: other.sha256 != reference.sha256, models)
    tests = state.models.title_tests
    has_tried = any(_has_played(it) and CPU_CHAMPION in tests.get(it.sha256, ()) for it in since)
    return reference.sha256 == served.sha256 or not has_tried


def wins_championship(state: ClusterState, challenge: Challenge) -> bool:
    """Return whether winning a test makes the candidate champion.

    A test for the CPU title does so if the champion holds it, unless the candidate owes its win to
    being faster than a GPU model.
    """
    champion = find_holder(state, challenge.model.config, CHAMPION)
    if challenge.title == CHAMPION or champion is None:
        return True
    is_handicapped = is_gpu_model(state, champion) and needs_equal_time(state, challenge)
    return champion.sha256 == challenge.holder and not is_handicapped


def list_queues(state: ClusterState, config: str) -> list[TitleQueue]:
    """Return the queue of each title."""
    challenges = [find_challenge(state, it) for it in state.models.with_verdict(config, None)]
    return [
        _build_queue(state, [it for it in challenges if it.title == title]) for title in TITLE_NAMES
    ]


def _build_queue(state: ClusterState, challenges: list[Challenge]) -> TitleQueue:
    """Keep the current test, each track's newest candidate, and the imported models."""
    is_valid = {it.model.sha256: not has_conflicting_games(state, it) for it in challenges}
    reason = "its games were for another title, or against another holder"
    skipped = [(it.model, reason) for it in challenges if not is_valid[it.model.sha256]]
    challenges = [it for it in challenges if is_valid[it.model.sha256]]
    current = next((it for it in challenges if is_running(state, it)), None)
    newest = {find_track(state, it.model): it.model for it in challenges}
    waiting: list[Challenge] = []
    for challenge in (it for it in challenges if it is not current):
        model = challenge.model
        successor = newest[find_track(state, model)]
        if is_unfinished(state, model):
            skipped.append((model, "only the last model of a growth trial is tested"))
        # Training keeps producing candidates, but an imported model gets only one chance.
        elif successor is model or model.imported is not UNSET:
            waiting.append(challenge)
        else:
            when = "during its test" if _has_played(model) else "before evaluation"
            skipped.append((model, f"superseded by generation {successor.generation} {when}"))
    if len(waiting) > 1:
        waiting.sort(key=lambda it: _rank_turn(state, it))
    return TitleQueue(waiting if current is None else [current, *waiting], skipped)


def _rank_turn(state: ClusterState, challenge: Challenge) -> tuple[bool, int]:
    """Rank the tracks by their last test, or the one that trains fastest would take every turn.

    A small model is last for the championship. It is already served, and it rarely beats a GPU
    model, so its test would only delay that model's successors.
    """
    model = challenge.model
    is_last = challenge.title == CHAMPION and not is_gpu_model(state, model)
    track = islice(iter_track(state, model.config, find_track(state, model)), MAX_SCANNED_MODELS)
    earlier = (other for other in track if other.generation < model.generation)
    return is_last, next((other.generation for other in earlier if _has_played(other)), 0)


def has_conflicting_games(state: ClusterState, challenge: Challenge) -> bool:
    """Return whether a test would mix two opponents' games, or two titles' search budgets."""
    model, title, holder = challenge
    tests = state.models.title_tests.get(model.sha256, {})
    is_other_title = any(it != title and holder == opponent for it, opponent in tests.items())
    panel = state.panels.rows.get(model.sha256)
    tally = state.tallies.rows.get(model.sha256)
    return (
        (is_other_title and holder in model.matches)
        or (panel is not None and panel.terms.champion != holder)
        or (tally is not None and tally.champion != holder)
    )


def is_running(state: ClusterState, challenge: Challenge) -> bool:
    """Return whether a test has started, and not merely against a holder that has been replaced."""
    model, _, holder = challenge
    if model.sha256 in state.panels.rows or model.sha256 in state.tallies.rows:
        return True
    matches = list_promotion_matches(state, model)
    opponents = {work.opponent for item, work in matches if item.state != "pending"}
    opponents.update(name for name in model.matches if not name.startswith(RATING_PREFIX))
    return bool(opponents) if holder is None else holder in opponents


def _has_played(model: Model) -> bool:
    return any(not name.startswith(RATING_PREFIX) for name in model.matches)
