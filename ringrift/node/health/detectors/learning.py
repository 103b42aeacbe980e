"""Report configurations that have plateaued or whose games are of low quality. Performs no I/O."""

from collections.abc import Iterator
from itertools import takewhile
from typing import Final

import msgspec

from ringrift.node.health.observed import Observation
from ringrift.node.pipeline.cluster.tracks import find_track
from ringrift.node.pipeline.selfplay.allocation import Shares
from ringrift.node.runtime.settings import FACTOR_RANGE, get_config_factor
from ringrift.node.state.state import ClusterState
from ringrift.wire.actions import ShareSettings
from ringrift.wire.views import FEEDBACK_SETTING, FixStep, ProblemView

PLATEAU_S, PLATEAU_REJECTIONS = 86_400.0, 5
"""A configuration has plateaued if at least five candidates fail to beat the champion in a day."""
PLATEAU_PRIORITY_FACTOR: Final = 2.0


def find_learning_problems(
    state: ClusterState, observed: Observation, config: str
) -> Iterator[ProblemView]:
    """Yield an active configuration's plateau and data quality problem, if it has them."""
    yield from _detect_plateau(state, observed, config)
    yield from _detect_poor_data(observed.shares, config)


def _detect_plateau(
    state: ClusterState, observed: Observation, config: str
) -> Iterator[ProblemView]:
    """Report a configuration whose candidates have failed to beat the champion for a day."""
    champion = state.models.rows.get(state.configs.rows[config].champion or "")
    if champion is None:
        return
    newest = state.models.newest_with_verdict(config, "rejected")
    rejected = [
        model
        for model in takewhile(lambda model: model.generation > champion.generation, newest)
        if model.verdict is not None
        and model.verdict.against == champion.sha256
        and find_track(state, model) == find_track(state, champion)
    ]
    age_s = observed.age_s(rejected[-1].at_ms) if rejected else None
    if age_s is not None and age_s >= PLATEAU_S and len(rejected) >= PLATEAU_REJECTIONS:
        step, remedy = _suggest_plateau_fix(observed.shares, config)
        yield ProblemView(
            kind="no_stronger",
            severity="warning",
            what=f"{config} has stopped improving",
            because=f"{len(rejected)} candidates failed to beat generation {champion.generation}",
            fix=(step, FixStep(text="Check its Elo curve", command=("tui", "--screen", "models"))),
            subject="config",
            about=config,
            since_s=age_s,
            remedy=remedy,
        )


def _suggest_plateau_fix(shares: Shares, config: str) -> tuple[FixStep, ShareSettings | None]:
    """Suggest a larger network or, if growth cannot be enabled, a larger share of self-play."""
    settings = shares.settings
    if settings is not None and not settings.feedback_growth and not settings.network:
        step = FixStep(text="Allow a larger network", command=("feedback", "on", "growth"))
        return step, ShareSettings(values=((FEEDBACK_SETTING.format("growth"), "true"),))
    if settings is not None and len(shares.views) > 1:
        current = get_config_factor(config, settings.priorities)
        raised = min(FACTOR_RANGE[1], PLATEAU_PRIORITY_FACTOR * current)
        if raised > current:
            others = [
                entry
                for entry in settings.priorities
                if entry.partition("=")[0].strip().lower() != config
            ]
            entries = [*others, f"{config}={raised:g}"]
            command = ("config", "set", f"pipeline.priorities={','.join(entries)}")
            value = msgspec.json.encode(entries).decode()
            return (
                FixStep(text="Give it more self-play", command=command),
                ShareSettings(values=(("pipeline.priorities", value),)),
            )
    return FixStep(text="More games, longer searches or a larger network may help"), None


def _detect_poor_data(shares: Shares, config: str) -> Iterator[ProblemView]:
    """Report a critical drop in data quality, or a quality low enough to reduce training."""
    quality = shares.quality.get(config)
    if quality is None or (quality.dropped_from is None and quality.factor == 1):
        return
    if quality.dropped_from is None:
        kind, what = "quality_low", f"data quality is low for {config}"
        because = f"the newest games score {quality.score:.0%}"
    else:
        kind, what = "quality_drop", f"data quality has dropped for {config}"
        because = (
            f"the newest games score {quality.score:.0%}, down from {quality.dropped_from:.0%}"
        )
    yield ProblemView(
        kind=kind,
        severity="warning",
        what=what,
        because=because,
        so="its games are repetitive, or come from a weak model or a shallow search",
        fix=(
            FixStep(text="Check the automatic response", command=("feedback",)),
            FixStep(text="Look for a recent change of settings", command=("config", "history")),
            FixStep(
                text="Find the source of the games", command=("games", "list", "--config", config)
            ),
        ),
        subject="config",
        about=config,
    )
