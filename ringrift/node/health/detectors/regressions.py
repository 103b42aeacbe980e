"""Report candidates that keep losing to their title holder, and what changed. Performs no I/O."""

from collections.abc import Iterator, Sequence
from itertools import compress, islice, takewhile
from statistics import fmean
from typing import Final

from ringrift.base.format import join_names
from ringrift.cluster.pipeline.cluster.tracks import architectures_differ, find_track, iter_track
from ringrift.cluster.pipeline.models.parents import MAX_LINEAGE_MODELS
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import list_holders
from ringrift.node.health.scan import Scan
from ringrift.stats.feedback.regression import flag_regressions
from ringrift.stats.promotion import expected_win_rate
from ringrift.stats.scores import Score
from ringrift.wire.problems import kinds
from ringrift.wire.setting_names import get_current_name
from ringrift.wire.views import FixStep, ProblemView

RECENT_TESTS: Final = 5
MIN_REGRESSIONS: Final = 3
"""They need not be consecutive, because the first model after a revert is close to the champion."""
MIN_MEAN_DROP_ELO: Final = 50.0
"""A test stops when it goes badly, so even equal candidates seem to trail a little."""


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield at most one problem for each active configuration."""
    for config in scan.active_configs:
        for holder in dict.fromkeys(list_holders(scan.state.configs, config)):
            if problem := _detect_regressions(scan, scan.state.models.rows[holder]):
                yield problem
                break


def _list_challengers(state: ClusterState, holder: Model) -> list[Model]:
    """Return the last tested successors, newest first. A new architecture is expected to lose."""
    track = islice(iter_track(state, holder.config, find_track(state, holder)), MAX_LINEAGE_MODELS)
    tested = (
        model
        for model in takewhile(lambda model: model.generation > holder.generation, track)
        if holder.sha256 in model.matches
        and model.training is not None
        and not model.rolled_back
        and not architectures_differ(model, holder)
    )
    return list(islice(tested, RECENT_TESTS))


def _detect_regressions(scan: Scan, holder: Model) -> ProblemView | None:
    tested = _list_challengers(scan.state, holder)
    matches = [model.matches[holder.sha256].histogram for model in tested]
    weaker = list(compress(tested, flag_regressions(matches)))
    if len(weaker) < MIN_REGRESSIONS:
        return None
    scores = [Score(histogram) for histogram in matches]
    win_rate = fmean(score.wins / score.games for score in scores)
    if win_rate > expected_win_rate(-MIN_MEAN_DROP_ELO, scores[0].rotations):
        return None
    because = (
        f"{len(weaker)} of the last {len(tested)} candidates are weaker than generation "
        f"{holder.generation} (mean win rate {win_rate:.0%})"
    )
    if changes := list(_list_changes(scan, holder, weaker)):
        because += f". Since that generation, {'; '.join(changes)}"
    fix = (
        FixStep("Undo a recent change of settings", ("config", "history")),
        FixStep("Downgrade after a recent upgrade, or drain a new node", ("members",)),
        FixStep("Check that training reverts to the champion", ("feedback",)),
    )
    return kinds.REGRESSING.build(because, holder.config, fix=fix)


def _list_changes(scan: Scan, holder: Model, weaker: Sequence[Model]) -> Iterator[str]:
    """Describe what changed between the title holder and the oldest of the weaker models."""
    oldest = weaker[-1]
    settings = [
        get_current_name(name)
        for name, row in scan.state.settings.rows.items()
        if holder.index < row.index < oldest.index
    ]
    if settings:
        yield f"{join_names(sorted(settings))} changed"
    started: dict[str, list[str]] = {}
    for row in scan.state.members.nodes():
        if row.boot_record is not None and holder.at_ms < (row.joined_at_ms or 0) <= oldest.at_ms:
            started.setdefault(row.boot_record.version, []).append(scan.names[row.id])
    for version, names in sorted(started.items()):
        yield f"{join_names(sorted(names))} started with version {version}"
    if oldest.maker != holder.maker and all(model.maker == oldest.maker for model in weaker):
        yield f"training moved to {scan.names.get(oldest.maker, oldest.maker)}"
