"""What the dashboard has seen of its node so far. Pure: the driver hands in views and the time."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from ringrift.tui import text
from ringrift.tui.cluster import names, node_mode
from ringrift.tui.columns import Cell
from ringrift.tui.rows import matching
from ringrift.wire.views import (
    DayView,
    EventView,
    ModelsView,
    ProblemView,
    SettingsView,
    StatusView,
)

MAX_EVENTS: Final = 2000
MAX_POINTS: Final = 1000
ALL_SEARCHED: Final = "● all events that the node keeps were searched"


Point = tuple[int, float, float | None]
"""How many rows a fit had drawn, and the losses of its policy and its value then."""


@dataclass(frozen=True, slots=True)
class Losses:
    """What the running fit of a configuration told of its losses."""

    claim: int | None
    points: tuple[Point, ...]


@dataclass(frozen=True, slots=True)
class Search:
    """What events are filtered by, and those that match.

    These are first of the events at hand, then of all that the node keeps; `told` says how far it
    is. With `silent` the node has to be asked again once it answers.
    """

    words: str = ""
    events: tuple[EventView, ...] = ()
    told: str = ""
    silent: bool = False

    def adding(self, events: Iterable[EventView]) -> tuple[EventView, ...]:
        """Those that match already, with those that match among others, oldest first."""
        found = {event.seq: event for event in self.events}
        found |= {event.seq: event for event in events if matching(event, self.words)}
        return tuple(found[seq] for seq in sorted(found))[-MAX_EVENTS:]

    def answered(self, events: Sequence[EventView], limit: int) -> "Search":
        """The node has looked through all events for at most `limit` that match."""
        told = ALL_SEARCHED
        if not all(matching(event, self.words) for event in events):
            told = "△ older events cannot be searched: this node is of an earlier version"
        elif len(events) == limit:
            told = f"△ the newest {limit} that match; one more word finds older ones"
        return replace(self, events=self.adding(events), told=told, silent=False)


@dataclass(frozen=True, slots=True)
class Seen:
    """The newest of everything; `problem` says why it is not fresh, None while it is.

    The settings are asked for only where they are looked at; `no_settings` says why the node does
    not tell them. With `faults_only` no more than what is failing is wanted of it. The cause of
    `followed` is being looked at. `config` is the configuration selected on every screen, the first
    until another is.
    """

    status: StatusView | None = None
    models: ModelsView | None = None
    settings: SettingsView | None = None
    no_settings: str = ""
    day: DayView | None = None
    events: tuple[EventView, ...] = ()
    search: Search = Search()
    problem: str | None = None
    answered_at: float | None = None
    faults_only: bool = False
    followed: ProblemView | None = None
    config: str = ""
    losses: Mapping[str, Losses] = field(default_factory=dict[str, Losses])

    @property
    def last_seq(self) -> int | None:
        return self.events[-1].seq if self.events else None

    def with_status(self, status: StatusView, now: float) -> "Seen":
        """The node has answered: what running fits tell now goes on from what they told before."""
        losses: dict[str, Losses] = {}
        for item in status.work:
            at = item.progress
            loss = None if at is None else at.figures.get("policy_loss")
            if item.kind != "training" or at is None or loss is None:
                continue
            known = self.losses.get(item.config)
            points = known.points if known is not None and known.claim == item.claim else ()
            if not points or points[-1][0] < at.done:
                newest = at.done, loss, at.figures.get("value_loss")
                points = (*points[:: 1 + (len(points) >= MAX_POINTS)], newest)
            losses[item.config] = Losses(item.claim, points)
        names = [each.name for each in status.configs]
        config = self.config if self.config in names else next(iter(names), "")
        return replace(
            self, status=status, config=config, losses=losses, problem=None, answered_at=now
        )

    def with_events(self, events: Iterable[EventView]) -> "Seen":
        """Events arrive twice when the stream and the catching up overlap: seq decides."""
        last = -1 if self.last_seq is None else self.last_seq
        new: list[EventView] = []
        for event in events:
            if event.seq > last:
                new.append(event)
                last = event.seq
        if not new:
            return self
        search = self.search
        if search.words:
            search = replace(search, events=search.adding(new))
        return replace(self, events=(*self.events, *new)[-MAX_EVENTS:], search=search)

    def searching(self, words: str) -> "Seen":
        """Filter the events at hand; the node is yet to be asked for older ones."""
        if not words:
            return replace(self, search=Search())
        told = f"◌ of the newest {len(self.events)} events; asking the node for older ones …"
        search = Search(words, told=told)
        return replace(self, search=replace(search, events=search.adding(self.events)))

    def silent_for(self, now: float) -> str:
        """How long the node has not answered."""
        return text.age(None if self.answered_at is None else now - self.answered_at)


def changes(before: StatusView, after: StatusView) -> list[Cell]:
    """What operators wait for, as it becomes visible between two looks."""
    notices: list[Cell] = []
    if before.pid != after.pid:
        notices.append(Cell(f"node {after.name} is back: process {after.pid}", "good"))
    called = names(after)
    leader = after.leader_id
    if leader != before.leader_id:
        words = "no leader" if leader is None else f"{called.get(leader, leader)} leads"
        notices.append(Cell(f"{words}, term {after.term}", "warn" if leader is None else "good"))
    if set(after.voters) != set(before.voters):
        voting = ", ".join(sorted(called.get(voter, voter) for voter in after.voters))
        notices.append(Cell(f"{len(after.voters)} vote now: {voting}", "good"))
    old_nodes = {node.id: node for node in before.nodes}
    for node in after.nodes:
        old = old_nodes.get(node.id)
        if old is not None and (old.mode, old.alive) != (node.mode, node.alive):
            mode = node_mode(node)
            notices.append(Cell(f"node {called[node.id]}: {mode.text}", mode.tone))
    old_configs = {config.name: config for config in before.configs}
    for config in after.configs:
        was = old_configs.get(config.name)
        if was is not None and was.mode != config.mode:
            words = f"{config.name} is now {config.mode}"
            notices.append(Cell(words, "good" if config.mode == "active" else "warn"))
    return notices
