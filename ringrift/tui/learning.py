"""How the cluster learns, as listings: the age of stages, shares of selfplay, feedback, fits."""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from math import ceil, inf, log
from typing import Final

import msgspec

from ringrift.tui import cluster, text
from ringrift.tui.columns import Cell, Column, Listing
from ringrift.tui.health import NOT_TOLD
from ringrift.tui.rows import BAR_WIDTH, checklist, listing
from ringrift.wire.views import CheckView, ConfigView, FeedbackView, ShareView, StatusView, WorkView

FAR_OFF: Final = 0.02
"""A share that differs by more from what is wanted is marked."""
NO_CHANGE: Final = 0.005
"""A factor that changes less is shown as 1.00."""
SHARE_WIDTH: Final = 7
NOT_PLAYED: Final = "none while it is paused"
STOPS_FITS: Final = "no_games"
"""The kind of problem with a configuration that keeps it from being trained."""
_STAGES: Final = {
    "SELFPLAY": Column("SELFPLAY", drop=4),
    "SYNC": Column("SYNC", drop=7),
    "NPZ_EXPORT": Column("EXPORT", drop=8),
    "NPZ_COMBINATION": Column("COMBINE", drop=9),
    "TRAINING": Column("TRAIN"),
    "EVALUATION": Column("EVALUATE", drop=1),
    "PROMOTION": Column("PROMOTE", drop=3),
}


def ages(views: Sequence[ConfigView]) -> Listing:
    """How long ago each stage ended for each configuration, against its limit; and the shares."""
    names = {stage.name: None for view in views for stage in view.stages or ()}
    columns = {_STAGES.get(name, Column(name, drop=10)): partial(_age, name) for name in names}
    most = max((view.share.got or 0.0 for view in views if view.share is not None), default=0.0)
    return listing(
        views,
        lambda v: v.name,
        {
            Column("LAST ENDED"): lambda v: Cell(v.name, "dim" if v.mode == "paused" else "strong"),
            **(columns or {Column("STAGES", flex=True, least=30): lambda _: Cell(NOT_TOLD, "dim")}),
            **(
                {
                    Column("", drop=11): lambda v: _bar(v.share, most),
                    Column("SHARE", right=True, drop=2): lambda v: _got(v.share),
                    Column("WANTED", right=True, drop=5): lambda v: _wanted(v.share),
                }
                if any(view.share is not None for view in views)
                else {}
            ),
        },
        "no configurations",
    )


def _age(name: str, view: ConfigView) -> Cell:
    """When a stage ended last: the higher the sign, the nearer its limit."""
    stage = next((each for each in view.stages or () if each.name == name), None)
    if stage is None:
        return Cell(text.UNKNOWN, "dim")
    if stage.busy:
        return Cell("▶ now", "good")
    if stage.age_s is None:
        return Cell("· never", "dim")
    words = text.about(stage.age_s)
    if view.mode == "paused":
        return Cell(f"‖ {words}", "dim")
    used = stage.age_s / stage.limit_s if stage.limit_s > 0 else 1.0
    if used > 1 and stage.uptime_s is not None and stage.uptime_s < stage.limit_s:
        return Cell(f"· {words}", "dim")  # The cluster was stopped for part of that time.
    if used > 1:
        return Cell(f"▲ {words}", "bad")
    sign = text.LEVELS[round(used * (len(text.LEVELS) - 1))]
    return Cell(f"{sign} {words}", "dim" if used < 0.5 else "plain" if used < 0.75 else "warn")


def _bar(share: ShareView | None, most: float) -> Cell:
    """What a configuration got, beside the one that got most."""
    if share is None or share.got is None:
        return Cell("")
    return Cell(text.bar(round(1000 * share.got), round(1000 * most), SHARE_WIDTH), "good")


def _got(share: ShareView | None) -> Cell:
    if share is None or share.got is None:
        return Cell(text.UNKNOWN, "dim")
    far = abs(share.got - share.wanted) > FAR_OFF
    return Cell(text.percent(100 * share.got), "warn" if far else "plain")


def _wanted(share: ShareView | None) -> str:
    return text.percent(None if share is None else 100 * share.wanted)


def shares(views: Sequence[ConfigView]) -> Listing:
    """What the wanted shares of selfplay come of: a column for each factor that changes one.

    Where it is narrow, those that change least give way.
    """
    told = [(view, view.share) for view in views if view.share is not None]
    strength: dict[str, float] = {}
    for _, share in told:
        for name, value in share.factors.items():
            strength[name] = max(strength.get(name, 0.0), _change(value))
    ranked = sorted(strength, key=lambda name: -strength[name])
    return listing(
        told,
        lambda it: it[0].name,
        {
            Column("SHARE"): lambda it: Cell(it[0].name, "strong"),
            Column("GOT", right=True): lambda it: _got(it[1]),
            Column("WANTED", right=True): lambda it: _wanted(it[1]),
            **{
                Column(name.upper(), right=True, drop=1 + ranked.index(name)): partial(_part, name)
                for name, most in strength.items()
                if most > NO_CHANGE
            },
        },
        NOT_PLAYED if all(view.mode == "paused" for view in views) else NOT_TOLD,
        lambda it: it[0],
    )


def _part(name: str, told: tuple[ConfigView, ShareView]) -> str:
    value = told[1].factors.get(name)
    return text.UNKNOWN if value is None else _factor(value)


def _change(factor: float) -> float:
    """How much a factor changes, whether it makes more or less of something."""
    return abs(log(factor)) if factor > 0 else inf


def _factor(value: float) -> str:
    return f"{value:.2f}" if value >= 0.1 or value == 0 else f"{value:.2g}"


class Loop(msgspec.Struct, frozen=True):
    """One loop of feedback, by what it does to each configuration."""

    name: str
    configs: dict[str, FeedbackView]

    @property
    def strongest(self) -> FeedbackView:
        """Where it changes most; where it changes nothing, what it heard last."""

        def rank(view: FeedbackView) -> tuple[float, float]:
            return _change(view.factor), -inf if view.age_s is None else -view.age_s

        return max(self.configs.values(), key=rank)

    @property
    def reach(self) -> str:
        """How many configurations it changes something for."""
        changed = sum(view.factor != 1 for view in self.configs.values())
        return f"{changed} of {len(self.configs)}"


def loops(views: Sequence[FeedbackView]) -> list[Loop]:
    """The loops of feedback, in the order in which the node tells them."""
    found: dict[str, dict[str, FeedbackView]] = {}
    for view in views:
        found.setdefault(view.name, {})[view.config] = view
    return [Loop(name, configs) for name, configs in found.items()]


def feedback(views: Sequence[FeedbackView] | None, names: Mapping[str, str]) -> Listing:
    """What each loop of feedback does where it changes most, and whether it is on.

    `names` are of members, by id.
    """

    def off(words: str, view: FeedbackView) -> Cell:
        # Most loops are off until somebody wants them, which is no cause for a warning.
        return Cell(words, "dim" if view.by is None else "warn")

    def sign(view: FeedbackView) -> Cell:
        if not view.on:
            return off(f"‖ {view.name}", view)
        acts = view.factor != 1
        return Cell(f"{'●' if acts else '○'} {view.name}", "strong" if acts else "plain")

    def factor(view: FeedbackView) -> Cell:
        if not view.on:
            return Cell(f"would be {_factor(view.factor)}", "dim")
        return Cell(_factor(view.factor), "dim" if view.factor == 1 else "accent")

    def switch(view: FeedbackView) -> Cell:
        by = "" if view.by is None else f", {names.get(view.by, view.by)}"
        return Cell("on", "good") if view.on else off(f"off{by}", view)

    return listing(
        [(loop.strongest, loop) for loop in loops(views or ())],
        lambda it: it[0].name,
        {
            Column("FEEDBACK"): lambda it: sign(it[0]),
            Column("MOST ON", drop=4): lambda it: it[0].config,
            Column("SIGNAL", right=True, drop=2): lambda it: (
                text.UNKNOWN if it[0].signal is None else f"{it[0].signal:.1f}"
            ),
            Column("", right=True, drop=3): lambda it: (
                "" if it[0].error is None else f"±{it[0].error:.1f}"
            ),
            Column("", drop=8): lambda it: Cell(it[0].unit if it[0].signal is not None else ""),
            Column("AGO", drop=5): lambda it: text.about(it[0].age_s),
            Column("CHANGES", flex=True, least=24, drop=1): lambda it: Cell(
                it[0].effect, "plain" if it[0].on else "dim"
            ),
            Column("TIMES", right=True): lambda it: factor(it[0]),
            Column("WITHIN", right=True, drop=7): lambda it: Cell(
                f"{_factor(it[0].low)}–{_factor(it[0].high)}", "dim"
            ),
            Column("REACH", right=True, drop=6): lambda it: Cell(it[1].reach, "dim"),
            Column("SWITCH"): lambda it: switch(it[0]),
        },
        NOT_TOLD if views is None else "no loop of feedback",
        lambda it: it[1],
    )


def fit(status: StatusView, config: ConfigView) -> Listing:
    """How far the running fit of a configuration is, or the checks before its next."""
    item = _at_work(status, config.name)
    if item is None:
        return checklist(f"FIT OF {config.name}", checks(status, config))
    facts = [
        ("what", f"#{item.id}, {item.summary}"),
        ("where", f"{_where(status, item)}, try {item.attempts} of {item.max_attempts}"),
        ("how far", _how_far(item)),
    ]
    if item.progress is not None and item.progress.rate:
        left_s = (item.progress.total - item.progress.done) / item.progress.rate
        speed = text.rate(item.progress.rate, f" {item.progress.unit}")
        facts.append(("speed", f"{speed}, {text.age(left_s)} left of this part"))
    return listing(
        facts,
        lambda fact: fact[0],
        {
            Column(f"FIT OF {config.name}"): lambda fact: fact[0],
            Column("", flex=True): lambda fact: Cell(fact[1]),
        },
        "",
    )


def fits(status: StatusView) -> Listing:
    """A line for each configuration: how far its fit is, or what keeps it from the next."""

    def state(config: ConfigView) -> Cell:
        item = _at_work(status, config.name)
        if item is not None:
            return Cell(f"▶ #{item.id} on {_where(status, item)}: {_how_far(item)}", "good")
        unmet = [check for check in checks(status, config) if check.passed is False]
        if unmet:
            return Cell(f"✗ {'; '.join(check.actual for check in unmet)}", "bad")
        waiting = _waiting(status, config.name)
        if waiting is not None:
            return Cell(f"◌ #{waiting.id} waits for a free slot")
        missing = games_missing(config)
        more = f", about {text.count(missing)} more to go" if missing else ""
        return Cell(f"○ {text.count(config.games_since_training)} new games since the last{more}")

    return listing(
        status.configs,
        lambda v: v.name,
        {
            Column("FIT"): lambda v: Cell(v.name, "strong"),
            Column("HOW FAR, OR WHAT IS IN ITS WAY", flex=True): state,
        },
        "no configurations",
    )


def checks(status: StatusView, config: ConfigView) -> Iterator[CheckView]:
    """What has to be so before a configuration is trained again, as far as the node tells it."""
    items = {str(item.id): item for item in status.work if _trains(item, config.name)}
    for problem in status.problems or ():
        stops = problem.kind == STOPS_FITS and problem.about == config.name
        if stops or (problem.subject == "work" and problem.about in items):
            yield _check("problems", "none", problem.because, passed=False)
    active = config.mode == "active"
    yield _check("configuration", "active", config.mode, passed=active)
    leader = status.leader_id
    leads = "nobody" if leader is None else cluster.names(status).get(leader, leader)
    yield _check("decisions", "a leader", f"{leads} leads", passed=leader is not None)
    trainers = [node for node in status.nodes if node.kinds is None or "training" in node.kinds]
    able = sum(node.mode == "active" and node.alive is True for node in trainers)
    unknown = any(node.mode == "active" and node.alive is None for node in trainers)
    found = f"{able} of {len(status.nodes)} take work"
    yield _check("machines", "one", found, passed=able > 0 or (None if unknown else False))
    waiting = _waiting(status, config.name)
    yield _games(config, waiting)
    if waiting is not None:
        yield _check("queue", "a free slot", f"#{waiting.id} waits", passed=None)
    last = next((stage for stage in config.stages or () if stage.name == "TRAINING"), None)
    if last is not None and last.age_s is not None:
        ago, limit = (text.about(seconds).strip() for seconds in (last.age_s, last.limit_s))
        yield _check(
            "last fit", f"within {limit}", f"{ago} ago", passed=last.age_s <= last.limit_s or None
        )


def games_missing(config: ConfigView) -> int | None:
    """About how many games the next fit still waits for, by the rows that a game has had so far."""
    if config.new_rows is None or config.rows_due is None or not config.full_rows:
        return None
    return ceil(max(0, config.rows_due - config.new_rows) * config.games / config.full_rows)


def _games(config: ConfigView, waiting: WorkView | None) -> CheckView:
    missing, games = games_missing(config), text.count(config.games_since_training)
    if missing is None:
        return _check("new games", text.UNKNOWN, games, passed=None if waiting is None else True)
    found = f"{games}, about {text.count(missing)} more to go" if missing else games
    due = f"{text.count(config.rows_due)} new rows"
    return _check("new games", due, found, passed=missing == 0 or None)


def _check(name: str, required: str, actual: str, *, passed: bool | None) -> CheckView:
    return CheckView(name=name, required=required, actual=actual, passed=passed)


def _trains(item: WorkView, config: str) -> bool:
    return item.kind == "training" and item.config == config


def _at_work(status: StatusView, config: str) -> WorkView | None:
    """The running fit of a configuration."""
    return next((it for it in status.work if it.state == "claimed" and _trains(it, config)), None)


def _waiting(status: StatusView, config: str) -> WorkView | None:
    """A fit that no node has begun yet."""
    return next((it for it in status.work if it.state == "pending" and _trains(it, config)), None)


def _where(status: StatusView, item: WorkView) -> str:
    return cluster.names(status).get(item.node or "", item.node or text.UNKNOWN)


def _how_far(item: WorkView) -> str:
    """How far a fit is; only the node that runs it knows."""
    at = item.progress
    if at is None:
        return "at work"
    drawn = text.bar(at.done, at.total, BAR_WIDTH)
    return f"{drawn} {text.count(at.done)} of {text.count(at.total)} {at.unit}"
