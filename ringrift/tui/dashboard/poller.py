"""Poll the status and the current page's queries. Polling slows down while the user is idle."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from math import inf
from typing import Any, Final

from msgspec.structs import replace

from ringrift.client import AsyncClient, ClientError
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.connection import Connection
from ringrift.tui.dashboard.notable import NOTABLE_EVENTS
from ringrift.tui.dashboard.queries import Query
from ringrift.tui.dashboard.state import ClusterData
from ringrift.wire.details import AccessView
from ringrift.wire.views import StatusView

STATUS_INTERVAL_S: Final = 1.0
SLOWDOWNS: Final = ((120.0, 5.0), (15.0, 2.0))
"""After this many seconds without input, intervals are multiplied by this factor."""
NODES_PER_SLOWDOWN: Final = 100
"""An idle dashboard also slows down in proportion to clusters larger than this."""
ACCESS_INTERVAL_S: Final = 30.0
MIN_WAKE_INTERVAL_S: Final = 0.2
INTERVAL_TOLERANCE_S: Final = 0.1
ALWAYS_POLLED: Final = (queries.MODELS,)


class Poller:
    """Keeps `data` up to date and calls `on_change` after each update.

    Args:
        connection: The connection to the cluster.
        on_change: Called whenever `data` or `error` has changed.
        readonly: Whether to disable actions regardless of the user's role.
        clock: Returns monotonic seconds.
    """

    def __init__(
        self,
        connection: Connection,
        on_change: Callable[[], None],
        *,
        readonly: bool,
        clock: Callable[[], float],
    ) -> None:
        self.data: ClusterData | None = None
        self.error = ""
        """Why the latest status request failed, or an empty string."""
        self.input_count = 0
        """The number of key presses and clicks so far."""
        self._connection, self._on_change = connection, on_change
        self._readonly, self._clock = readonly, clock
        self._status: StatusView | None = None
        self._access = AccessView(role="unknown", actions=False, logs=False)
        self._access_due_at = self._status_at = self._input_at = clock()
        self._results: dict[Query[Any], Any] = {}
        self._errors: dict[Query[Any], str] = {}
        self._started_at: dict[Query[Any], float] = {}
        self._fetches: dict[Query[Any], asyncio.Task[None]] = {}
        self._wanted: set[Query[Any]] = set(ALWAYS_POLLED)
        self._wakeup = asyncio.Event()
        self._client: AsyncClient | None = None
        self._stream: asyncio.Task[None] | None = None

    @property
    def is_loading(self) -> bool:
        """Whether the status or a wanted query has never been answered."""
        missing = self._wanted - self._results.keys() - self._errors.keys()
        return not self.error and (self.data is None or bool(missing))

    def note_input(self) -> None:
        """Return to the normal polling rate."""
        if self._get_slowdown() > 1:
            self._wakeup.set()
        self._input_at = self._clock()
        self.input_count += 1

    def want(self, wanted: Iterable[Query[Any]]) -> None:
        """Set the queries to keep updated, and start those that are new."""
        previous, self._wanted = self._wanted, {*wanted, *ALWAYS_POLLED}
        for query in previous - self._wanted:
            if (task := self._fetches.pop(query, None)) is not None:
                task.cancel()
                self._started_at.pop(query, None)
            if not query.cached:
                for known in (self._results, self._errors, self._started_at):
                    known.pop(query, None)
        self._start_due_queries(self._wanted - previous)

    def refresh(self) -> None:
        """Repeat all requests now, such as after an action."""
        self._started_at.clear()
        self._wakeup.set()

    async def run(self) -> None:
        """Poll until cancelled."""
        try:
            while True:
                self._wakeup.clear()
                await self.poll()
                await asyncio.sleep(MIN_WAKE_INTERVAL_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(
                        STATUS_INTERVAL_S * self._get_slowdown() - MIN_WAKE_INTERVAL_S
                    ):
                        await self._wakeup.wait()
        finally:
            await self._cancel_requests()

    async def poll(self) -> None:
        """Fetch the status once, and start the queries that are due."""
        try:
            status = await self._connection.fetch_status(self._clock())
            if self._connection.client is not self._client:
                await self._cancel_requests()
                self._client, self._access_due_at = self._connection.client, self._clock()
                self._started_at.clear()
            if self._clock() >= self._access_due_at:
                access = await self._connection.fetch_access()
                self._access = replace(access, actions=access.actions and not self._readonly)
                self._access_due_at = self._clock() + ACCESS_INTERVAL_S
        except ClientError as error:
            self.error = str(error)
        else:
            self._status, self._status_at, self.error = status, self._clock(), ""
            if self._stream is None or self._stream.done():
                self._started_at.pop(queries.NOTABLE, None)
                self._stream = asyncio.create_task(self._follow_events(self._connection.client))
            self._start_due_queries(self._wanted)
        self._publish()

    def _get_slowdown(self) -> float:
        idle_s = self._clock() - self._input_at
        factor = next((factor for after_s, factor in SLOWDOWNS if idle_s >= after_s), 1.0)
        if self.error or self._status is None or factor == 1:
            return 1.0
        return factor * max(1.0, len(self._status.nodes) / NODES_PER_SLOWDOWN)

    def _start_due_queries(self, candidates: Iterable[Query[Any]]) -> None:
        client, now = self._client, self._clock()
        if client is None or self.error:
            return
        for query in candidates:
            age_s = now - self._started_at.get(query, -inf) + INTERVAL_TOLERANCE_S
            if query not in self._fetches and age_s >= query.interval_s * self._get_slowdown():
                self._started_at[query] = now
                self._fetches[query] = asyncio.create_task(self._fetch(client, query))

    async def _fetch(self, client: AsyncClient, query: Query[Any]) -> None:
        previous = self._results.get(query)
        if previous is None:
            await asyncio.sleep(query.delay_s)
        had_error = query in self._errors
        try:
            self._results[query] = await query.fetch(client, previous)
        except ClientError as error:
            self._errors[query] = str(error)
        else:
            self._errors.pop(query, None)
        del self._fetches[query]
        # While the user is idle, later results are drawn together with the next status.
        is_new = previous is None or had_error != (query in self._errors)
        if is_new or (self._get_slowdown() == 1 and self._results.get(query) is not previous):
            self._publish()

    async def _follow_events(self, client: AsyncClient) -> None:
        """Poll immediately after each notable event, so that problems appear without delay."""
        with suppress(ClientError):  # The next poll reports the error and restarts the stream.
            async for event in client.events():
                if event.name in NOTABLE_EVENTS:
                    self._started_at.pop(queries.NOTABLE, None)
                    self._started_at.pop(queries.MODELS, None)
                    self._wakeup.set()

    async def _cancel_requests(self) -> None:
        tasks = [*self._fetches.values(), *([self._stream] if self._stream else [])]
        self._fetches, self._stream = {}, None
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _publish(self) -> None:
        if self._status is not None:
            self.data = ClusterData(
                status=self._status,
                access=self._access,
                results=dict(self._results),
                errors=dict(self._errors),
                disconnected=self.error,
                stale_s=self._clock() - self._status_at,
                failed_over=self._connection.failed_over,
            )
        self._on_change()
