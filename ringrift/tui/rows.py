"""Views as listings: which figures a person sees of a stage, a work item, a loop, a network …"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, TypeVar

from ringrift.tui import text
from ringrift.tui.columns import Cell, Column, Listing, Row, Tone
from ringrift.wire.views import (
    ArchitectureView,
    CheckView,
    ConfigView,
    EventView,
    LoopView,
    MatchView,
    ModelsView,
    ModelView,
    StageView,
    StatusView,
    VerdictView,
    WorkView,
)

T = TypeVar("T")
BAR_WIDTH: Final = 12
NO_NAMES: Final[Mapping[str, str]] = {}

_STAGE_CELLS: dict[str, Cell] = {
    "running": Cell("▶ running", "good"),
    "waiting": Cell("◌ waiting", "accent"),
    "idle": Cell("· idle", "dim"),
    "blocked": Cell("■ blocked", "bad"),
}
_WORK_TONES: dict[str, Tone] = {
    "failed": "bad",
    "cancelled": "dim",
    "pending": "dim",
    "completed": "dim",
}
_MODEL_CELLS: dict[str, Cell] = {
    "champion": Cell("★ champion", "good"),
    "generator": Cell("▶ selfplay", "accent"),
    "candidate": Cell("◌ candidate", "plain"),
    "rejected": Cell("✗ rejected", "warn"),
    "retired": Cell("· retired", "dim"),
}
_EVENTS_BY_SIGN = {
    Cell("★", "good"): "MODEL_PROMOTED",
    Cell("●", "good"): "PROBLEM_ENDED CIRCUIT_CLOSED",
    Cell("▶", "accent"): "GENERATOR_CHANGED",
    Cell("◆", "accent"): "TRAINING_COMPLETED MODEL_IMPORTED",
    Cell("≡", "accent"): "EVALUATION_COMPLETED",
    Cell("◇", "strong"): "LEADER_ELECTED VOTERS_CHANGED TRANSFER_REQUESTED NODE_STARTED "
    "NODE_MODE_CHANGED NODE_RESTART_REQUESTED MEMBER_ADMITTED MEMBER_ROLE_CHANGED MEMBER_REVOKED "
    "CONFIG_MODE_CHANGED WORK_CANCELLED GAMES_IMPORTED GAMES_DROPPED GAMES_UNDROPPED MEMBER_LEFT",
    Cell("✗", "warn"): "PROMOTION_REJECTED CHAMPION_ROLLED_BACK",
    Cell("△", "warn"): "WORK_RETURNED CIRCUIT_OPENED",
    Cell("▲", "bad"): "WORK_FAILED LOOP_FAILED EVENT_LOOP_BLOCKED PROBLEM_BEGAN",
}
_SIGNS = {name: sign for sign, names in _EVENTS_BY_SIGN.items() for name in names.split()}
FAULTS: Final = frozenset(name for name, sign in _SIGNS.items() if sign.text in "△▲")


def health(healthy: bool | None) -> Cell:
    """A health as a sign and a word, so that it needs no colour."""
    if healthy is None:
        return Cell("○ unknown", "dim")
    return Cell("● healthy", "good") if healthy else Cell("▲ unhealthy", "bad")


def dim_unknown(words: str, tone: Tone = "plain") -> Cell:
    """A figure in its tone, or dim where it is not known."""
    return Cell(words, "dim" if words == text.UNKNOWN else tone)


def listing(
    things: Iterable[T],
    key: Callable[[T], str],
    columns: Mapping[Column, Callable[[T], Cell | str]],
    empty: str,
    view: Callable[[T], object] = lambda it: it,
) -> Listing:
    """A line for each thing, by what every column shows of it: a cell, or just words.

    `view` is what the whole of it is told from.
    """

    def cell(shown: Cell | str) -> Cell:
        return shown if isinstance(shown, Cell) else dim_unknown(shown)

    shows = columns.values()
    rows = (Row(key(it), tuple(cell(show(it)) for show in shows), view(it)) for it in things)
    return Listing(tuple(columns), tuple(rows), empty)


def stages(views: Sequence[StageView]) -> Listing:
    return listing(
        views,
        lambda v: v.name,
        {
            Column("PIPELINE"): lambda v: Cell(
                v.name, "strong" if v.state == "running" else "plain"
            ),
            Column("STATE"): lambda v: _STAGE_CELLS[v.state],
            Column("LAST DONE", right=True, drop=1): lambda v: text.age(v.last_done_age_s),
            Column("NOW", flex=True, least=30): lambda v: Cell(
                v.reason or text.UNKNOWN, "bad" if v.state == "blocked" else "plain"
            ),
            Column("FIGURES", flex=True, least=24, drop=2): lambda v: Cell(
                text.figures(v.figures), "dim"
            ),
        },
        "no stages reported",
    )


def work(
    views: Sequence[WorkView], names: Mapping[str, str] = NO_NAMES, here: str | None = None
) -> Listing:
    """Work items: at work, waiting, ended newest first; `names` are of nodes, by id.

    `here` is the node that is asked: it knows how far its own children are, and not the others'.
    """
    order = {"claimed": 0, "pending": 1}
    return listing(
        sorted(
            views, key=lambda it: (order.get(it.state, 2), it.id if it.state in order else -it.id)
        ),
        lambda v: str(v.id),
        {
            Column("WORK"): lambda v: Cell(f"#{v.id}", _tone(v)),
            Column("KIND"): lambda v: Cell(v.kind, _tone(v)),
            Column("CONFIG", drop=3): lambda v: Cell(v.config, _tone(v)),
            Column("", drop=2): _bar,
            Column("PROGRESS"): lambda v: _progress(v, here),
            Column("SPEED", right=True, drop=1): lambda v: text.rate(
                v.progress.rate if v.progress else None
            ),
            Column("NODE", drop=5): lambda v: _node(v, names),
            Column("WHAT", flex=True, least=28, drop=4): lambda v: Cell(
                v.error or v.summary, "bad" if v.error else _tone(v)
            ),
        },
        "no work in progress",
    )


def _node(item: WorkView, names: Mapping[str, str]) -> str:
    if item.state == "pending" and item.target is not None:
        return f"for {names.get(item.target, item.target)}"
    return names.get(item.node or "", item.node or text.UNKNOWN)


def _tone(item: WorkView) -> Tone:
    return _WORK_TONES.get(item.state, "plain")


def _bar(item: WorkView) -> Cell:
    at = item.progress
    return Cell("") if at is None else Cell(text.bar(at.done, at.total, BAR_WIDTH), "good")


def _progress(item: WorkView, here: str | None) -> Cell:
    """How far an item is, or what it is while nobody works on it."""
    if item.progress is not None:
        return Cell(f"{item.progress.done}/{item.progress.total} {item.progress.unit}")
    if item.state == "claimed":
        elsewhere = here is not None and item.node != here
        return Cell("at work" if elsewhere else "starting", "accent")
    since = "" if item.age_s is None else f" {text.age(item.age_s)} ago"
    if item.state == "pending":
        since = f", try {item.attempts + 1}/{item.max_attempts}" if item.attempts else ""
    return Cell(f"{item.state}{since}", _tone(item))


def configs(views: Sequence[ConfigView], gained: Mapping[str, object] = NO_NAMES) -> Listing:
    """Configurations; `gained` says of each how much stronger it became in a day."""
    return listing(
        views,
        lambda v: v.name,
        {
            Column("CONFIG"): lambda v: Cell(v.name, "dim" if v.mode == "paused" else "strong"),
            Column("MODE"): lambda v: (
                Cell("‖ paused", "warn") if v.mode == "paused" else Cell("▶ active", "good")
            ),
            Column("GAMES", right=True): lambda v: text.count(v.games),
            Column("SPEED", right=True, drop=2): lambda v: text.rate(v.games_per_s),
            Column("GEN", right=True): lambda v: text.count(v.generation),
            Column("NEW GAMES", right=True, drop=4): lambda v: text.count(v.games_since_training),
            Column("CHAMPION", drop=3): lambda v: text.player(v.champion),
            Column("ELO", right=True, drop=1): lambda v: dim_unknown(
                text.elo(v.champion_rating), "accent"
            ),
            **(
                {
                    Column("24 H", right=True, drop=5): lambda v: str(
                        gained.get(v.name, text.UNKNOWN)
                    )
                }
                if gained
                else {}
            ),
        },
        "no configurations",
    )


def loops(views: Sequence[LoopView], *, faults_only: bool = False) -> Listing:
    """Loops, the unhealthy first, then those whose health is unknown."""
    rank = {False: 0, None: 1, True: 2}
    ranked = sorted(views, key=lambda loop: rank[loop.healthy])
    return listing(
        [loop for loop in ranked if not faults_only or loop.healthy is False],
        lambda v: v.name,
        {
            Column("LOOP"): lambda v: Cell(v.name, "strong" if v.healthy is False else "plain"),
            Column("STATE", drop=1): lambda v: Cell(
                v.state, "dim" if v.state == "running" else "warn"
            ),
            Column("HEALTH"): lambda v: health(v.healthy),
            Column("LAST", right=True, drop=3): lambda v: text.age(v.last_run_age_s),
            Column("RUNS", right=True, drop=5): lambda v: Cell(text.count(v.runs), "dim"),
            Column("FAILED", right=True, drop=4): lambda v: Cell(
                text.count(v.failures), "bad" if v.failures else "dim"
            ),
            Column("WHY", flex=True, least=32): lambda v: Cell(
                _why(v), "bad" if v.healthy is False else "plain"
            ),
        },
        "no loop is unhealthy" if faults_only else "no loops reported",
    )


def _why(view: LoopView) -> str:
    """The reason, or the figures where it would only repeat the state."""
    if view.reason and view.reason != view.state:
        return view.reason
    return text.figures(view.figures) or view.reason or text.UNKNOWN


def against(model: ModelView, kind: str, champions: frozenset[str]) -> MatchView | None:
    """The newest match of a network against "random", "heuristic" or a network it had to beat."""
    for match in reversed(model.matches):
        network = match.opponent == text.player(match.opponent)
        if kind == "champion" and match.opponent in champions and match.opponent != model.sha256:
            return match
        if network and match.opponent.startswith(kind):
            return match
    return None


def models(view: ModelsView) -> Listing:
    """Networks, the newest first."""
    champions = frozenset(model.sha256 for model in view.models)
    several = len({model.config for model in view.models}) > 1

    def score(model: ModelView, kind: str) -> str:
        return text.score(against(model, kind, champions))

    return listing(
        reversed(view.models),
        lambda v: v.sha256,
        {
            Column("GEN", right=True): lambda v: Cell(str(v.generation), "strong"),
            Column("NETWORK"): lambda v: text.player(v.sha256),
            Column("CONFIG", drop=0 if several else 7): lambda v: Cell(v.config, "dim"),
            Column("STATUS"): lambda v: _MODEL_CELLS[v.status],
            Column("ELO", right=True): lambda v: dim_unknown(text.elo(v.rating), "accent"),
            Column("RATED ON", right=True, drop=5): lambda v: Cell(
                f"{text.count(v.rating.games)} games", "dim"
            ),
            Column("VS RANDOM", right=True, drop=2): lambda v: score(v, "random"),
            Column("VS HEURISTIC", right=True, drop=3): lambda v: score(v, "heuristic"),
            Column("VS CHAMPION", right=True, drop=1): lambda v: score(v, "champion"),
            Column("LOSS P / V", right=True, drop=4): lambda v: (
                text.UNKNOWN
                if v.training is None
                else text.losses(v.training.policy_loss, v.training.value_loss)
            ),
            Column("AGE", right=True, drop=6): lambda v: text.age(v.age_s),
        },
        "no network yet: the first follows the first games",
    )


def architectures(views: Sequence[ArchitectureView], config: str | None = None) -> Listing:
    """What the networks of each architecture took and became: of one configuration, or of all."""
    return listing(
        [view for view in views if config in (None, view.config)],
        lambda v: f"{v.config} {v.name}",
        {
            Column("ARCHITECTURE"): lambda v: Cell(v.name or "of earlier versions", "strong"),
            **({} if config else {Column("CONFIG"): lambda v: v.config}),
            Column("ELO", right=True): lambda v: dim_unknown(text.elo(v.newest_rating), "accent"),
            Column("NETWORKS", right=True, drop=2): lambda v: text.count(v.networks),
            Column("GAMES", right=True): lambda v: text.count(v.games),
            Column("SLOT TIME", right=True, drop=1): lambda v: text.age(v.slot_s),
        },
        "no network was trained here",
    )


def matches(model: ModelView) -> Listing:
    """All matches of one network, with wins and bounds."""
    return listing(
        model.matches,
        lambda v: v.opponent,
        {
            Column("OPPONENT", flex=True): lambda v: (
                text.player(v.opponent) + (" until shown" if v.early else "")
            ),
            Column("WON", right=True): lambda v: f"{v.wins} of {v.games}",
            Column("SCORE, 95 % BOUNDS", right=True): lambda v: Cell(text.score(v), "accent"),
            Column("OPENINGS", right=True, drop=1): lambda v: Cell(text.count(v.openings), "dim"),
        },
        "not evaluated yet",
    )


def checks(verdict: VerdictView | None) -> Listing:
    """The promotion checklist."""
    return checklist("PROMOTION CHECK", verdict.checks if verdict else (), "not decided yet")


def checklist(title: str, views: Iterable[CheckView], empty: str = "") -> Listing:
    """What was required and what was found; failed checks first."""
    rank = {False: 0, None: 1, True: 2}
    signs = {True: Cell("✓", "good"), False: Cell("✗", "bad"), None: Cell("○", "dim")}
    return listing(
        sorted(views, key=lambda v: rank[v.passed]),
        lambda v: v.name,
        {
            Column(title): lambda v: Cell(f"{signs[v.passed].text} {v.name}", signs[v.passed].tone),
            Column("FOUND", flex=True, least=20): lambda v: dim_unknown(
                v.actual, signs[v.passed].tone
            ),
            Column("REQUIRED", flex=True, least=12, drop=1): lambda v: Cell(v.required),
        },
        empty,
    )


def matching(event: EventView, wanted: str) -> bool:
    """Whether every word of `wanted` occurs in the event, whatever the case."""
    parts = (event.name, event.config or "", event.node or "", event.text)
    haystack = " ".join(parts).lower()
    return all(word in haystack for word in wanted.lower().split())


def events(views: Sequence[EventView], *, faults_only: bool = False) -> Listing:
    """Events, oldest first."""
    return listing(
        [v for v in views if not faults_only or v.name in FAULTS],
        lambda v: str(v.seq),
        {
            Column("TIME"): lambda v: Cell(text.clock(v.at), "dim"),
            Column(""): _sign,
            Column("EVENT", drop=1): lambda v: Cell(v.name.lower(), _sign(v).tone),
            Column("WHAT HAPPENED", flex=True, least=48): lambda v: Cell(
                v.text, _sign(v).tone if _sign(v).tone in ("bad", "warn", "good") else "plain"
            ),
            Column("LOG", right=True, drop=2): lambda v: Cell(
                text.UNKNOWN if v.index is None else f"#{v.index}", "dim"
            ),
        },
        f"none among the {len(views)} newest events" if faults_only else "nothing happened yet",
    )


def _sign(event: EventView) -> Cell:
    return _SIGNS.get(event.name, Cell("·", "dim"))


def headline(status: StatusView) -> tuple[Cell, ...]:
    """The handful of figures that an operator looks for first."""
    games = sum(config.games for config in status.configs)
    speeds = [c.games_per_s for c in status.configs if c.games_per_s is not None]
    node = next((n for n in status.nodes if n.id == status.node_id), None)
    waiting = status.work_counts.get("pending", 0)
    running = status.work_counts.get("claimed", 0)
    return (
        Cell(f"{text.count(games)} games", "strong"),
        Cell(text.rate(sum(speeds) if speeds else None, " games"), "good"),
        Cell(f"{running} running, {waiting} pending"),
        Cell(f"cpu {text.percent(node.cpu_percent if node else None)}"),
        Cell(f"memory {text.percent(node.memory_percent if node else None)}"),
        Cell(f"up {text.age(status.uptime_s)}", "dim"),
    )
