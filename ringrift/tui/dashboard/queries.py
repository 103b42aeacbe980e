"""The requests that screens need besides the status, and how often to repeat them."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from ringrift.client import AsyncClient
from ringrift.present.model_index import ModelIndex
from ringrift.tui.dashboard.notable import NOTABLE_EVENTS
from ringrift.wire.details import NodeDetailView, WorkDetailView
from ringrift.wire.games import GameSummaryView, GameView
from ringrift.wire.logs import LogsView
from ringrift.wire.views import DayView, EventView, ModelQuery, ModelsView, SettingsView, WorkView

MAX_EVENTS: Final = 500
MAX_LOG_LINES: Final = 2000
LOG_PAGE_LINES: Final = 1000
DEBOUNCE_S: Final = 0.2
MAX_WORK_PER_STATE: Final = 1000
RECENT_MODELS: Final = ModelQuery(limit=50, current=True)
"""The models whose details are always loaded. Nearly all changes concern them."""
MODEL_HISTORY: Final = ModelQuery(details=False)
HISTORY_INTERVAL_S: Final = 60.0


@dataclass(frozen=True)
class Query[T]:
    """A repeated request. Queries with the same name share their result.

    Attributes:
        name: A unique name that includes the query's arguments.
        fetch: Sends the request, given the client and the previous result.
        interval_s: The minimum time between requests.
        delay_s: The time before the first request, for queries that follow the cursor or typing.
        cached: Whether to keep the result after leaving the page, so that returning is instant.
    """

    name: str
    fetch: Callable[[AsyncClient, T | None], Awaitable[T]] = field(compare=False)
    interval_s: float = field(compare=False)
    delay_s: float = field(default=0.0, compare=False)
    cached: bool = field(default=False, compare=False)


async def _fetch_models(client: AsyncClient, previous: ModelIndex | None) -> ModelIndex:
    """Fetch the recent models and, less often, summaries of the rest for tables and charts."""
    recent = await client.models(RECENT_MODELS)
    if previous is not None and previous.recent is recent:
        return previous
    if len(recent.models) >= sum(recent.counts.values()):
        return ModelIndex(recent)
    history = None if previous is None else previous.history
    if history is not None and abs(recent.at - history.at) < HISTORY_INTERVAL_S:
        index = ModelIndex(recent, history)
        if index.is_consistent:
            return index
    return ModelIndex(recent, await client.models(MODEL_HISTORY))


async def _fetch_notable(client: AsyncClient, _: object) -> tuple[EventView, ...]:
    return tuple(await client.recent_events(MAX_EVENTS // 2, names=tuple(NOTABLE_EVENTS)))


MODELS: Final = Query[ModelIndex]("models", _fetch_models, 4, cached=True)
NOTABLE: Final = Query[tuple[EventView, ...]]("notable events", _fetch_notable, 60, cached=True)
"""The poller also repeats this query whenever the event stream has a notable event."""
EVENTS: Final = Query[tuple[EventView, ...]](
    "events", lambda client, _: client.recent_events(MAX_EVENTS), 2
)
DAY: Final = Query[DayView]("day", lambda client, _: client.day(), 120, cached=True)
HOUR: Final = Query[DayView]("hour", lambda client, _: client.hour(), 15, cached=True)
WORK: Final = Query[tuple[WorkView, ...]](
    "work", lambda client, _: client.work(limit=MAX_WORK_PER_STATE), 5
)
"""The status has the current values of the most important items."""
SETTINGS: Final = Query[SettingsView]("settings", lambda client, _: client.settings(), 4)
GAMES: Final = Query[tuple[GameSummaryView, ...]](
    "games", lambda client, _: client.games(), 8, cached=True
)


def query_game(game: str) -> Query[GameView]:
    """Return the query for a finished game."""

    async def fetch(client: AsyncClient, previous: GameView | None) -> GameView:
        return previous or await client.game(game)

    return Query(f"game {game}", fetch, 8)


def query_model(sha256: str) -> Query[ModelsView]:
    """Return the query for the details of a model that is not recent."""
    query = ModelQuery(model=sha256)
    return Query(f"model {sha256}", lambda client, _: client.models(query), 30, DEBOUNCE_S)


def query_node(node: str) -> Query[NodeDetailView]:
    """Return the query for a node's details."""
    return Query(f"node {node}", lambda client, _: client.node(node), 2)


def query_work_item(item: int) -> Query[WorkDetailView]:
    """Return the query for a work item's details."""
    return Query(f"work {item}", lambda client, _: client.work_item(item), 1)


def query_event_search(words: str) -> Query[tuple[EventView, ...]]:
    """Return the query that searches the node's whole event history."""
    return Query(
        f"events matching {words}",
        lambda client, _: client.recent_events(MAX_EVENTS, match=words),
        8,
        DEBOUNCE_S,
    )


@dataclass(frozen=True, slots=True)
class LogBuffer:
    """The latest lines of a log. `dropped` counts the lines that were discarded before them."""

    view: LogsView
    dropped: int = 0


def query_log(node: str | None = None, job: int | None = None) -> Query[LogBuffer]:
    """Return the query that follows a node log or job log."""

    async def fetch(client: AsyncClient, previous: LogBuffer | None) -> LogBuffer:
        if previous is None:
            return LogBuffer(await client.logs(node, job=job, limit=LOG_PAGE_LINES))
        known = previous.view
        new = await client.logs(node, job=job, limit=LOG_PAGE_LINES, after=known.cursor)
        lines = known.lines + new.lines
        excess = max(0, len(lines) - MAX_LOG_LINES)
        return LogBuffer(replace(new, lines=lines[excess:]), previous.dropped + excess)

    return Query(f"log {node} {job}", fetch, 2, DEBOUNCE_S)
