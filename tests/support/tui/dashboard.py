"""Drive the dashboard against a synthetic cluster, with or without Textual."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from textual import events
from textual.keys import _character_to_key

from ringrift.client import ClientError
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.app import Dashboard
from ringrift.tui.dashboard.connection import Connection
from ringrift.tui.dashboard.session import Session
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw.lines import to_plain
from ringrift.wire.actions import ActionReply
from tests.support.tui.synthetic_cluster import SyntheticCluster

NAMED_KEYS = {"\r": "enter", "\x1b": "escape", "\t": "tab", "\x7f": "backspace", "\x01": "ctrl+a"}


class FakeClient:
    """An `AsyncClient` for a synthetic cluster. Set `error` to fail every request."""

    def __init__(self, cluster: SyntheticCluster, address: object = "fake") -> None:
        self.cluster, self.address = cluster, address
        self.error: ClientError | None = None
        self.refusals: list[ClientError | None] = []
        self.calls: list[str] = []
        self.actions: list[object] = []
        self.stream: asyncio.Queue = asyncio.Queue()

    def __getattr__(self, name: str):
        async def call(*arguments, **options):
            self.calls.append(name)
            if self.error is not None:
                raise self.error
            return getattr(self.cluster, name)(*arguments, **options)

        return call

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_) -> None:
        pass

    async def aclose(self) -> None:
        pass

    async def events(self):
        while True:
            yield await self.stream.get()

    async def act(self, request) -> ActionReply:
        if self.refusals and (refusal := self.refusals.pop(0)) is not None:
            raise refusal
        self.actions.append(request)
        return ActionReply(index=7, text="applied")


def to_key(character: str) -> str:
    return NAMED_KEYS.get(character) or _character_to_key(character)


def _complete(coroutine):
    """Run a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError("the coroutine suspended")


class PureDashboard:
    """A session without Textual, whose queries are answered immediately."""

    def __init__(self, cluster, screen: str = "overview", size=(120, 40)) -> None:
        self.cluster, self.size, self.session = cluster, size, Session(screen)
        self._client, self._results, self._errors = FakeClient(cluster), {}, {}
        self.refresh()

    def refresh(self) -> None:
        self._status, self._results = self.cluster.status(), {}
        self.render()

    def render(self) -> None:
        while True:
            self.data = ClusterData(
                self._status, self.cluster.access(), self._results, self._errors
            )
            self.lines = self.session.render(self.data, *self.size)
            wanted = {queries.MODELS, queries.SETTINGS, *self.session.queries}
            if not (missing := wanted - self._results.keys() - self._errors.keys()):
                return
            for query in missing:
                try:
                    self._results[query] = _complete(query.fetch(self._client, None))
                except ClientError as error:
                    self._errors[query] = str(error)

    def press(self, *keys: str):
        """Press keys, given as characters or Textual names. Return the last key's intent."""
        intent = None
        for key in keys:
            intent = self.session.handle_key(to_key(key) if len(key) == 1 else key)
            self.render()
        return intent

    def filter(self, words: str) -> None:
        self.session.table_filter = words
        self.render()

    @property
    def text(self) -> str:
        return "\n".join(map(to_plain, self.lines))

    @property
    def hints(self) -> set[str]:
        return {binding.label for binding in self.session.list_bindings() if binding.hint}

    @property
    def table(self):
        return self.session.frame.focused

    def find_line(self, text: str) -> str:
        return next(line for line in self.text.splitlines() if text in line)


class RunningDashboard:
    """A headless Textual dashboard."""

    def __init__(self, app: Dashboard, pilot, client: FakeClient) -> None:
        self.app, self.pilot, self.client = app, pilot, client

    async def type(self, characters: str) -> None:
        """Send keys in one burst, as a paste or a slow connection does, and wait for the result."""
        for character in characters:
            printable = character if character.isprintable() else None
            self.app.post_message(events.Key(to_key(character), printable))
        done = asyncio.Event()
        self.app.call_later(done.set)
        await done.wait()
        for worker in [each for each in self.app.workers if each.name != "poller"]:
            await worker.wait()
        await self.app.wait_until_loaded(60)
        await self.pilot.pause()

    @property
    def text(self) -> str:
        return "\n".join(map(to_plain, self.app.canvas.lines))

    @property
    def dialog(self) -> str:
        assert len(self.app.screen_stack) == 2
        return " ".join(str(label.content) for label in self.app.screen.query("Label, Static"))

    @property
    def notices(self) -> str:
        return " ".join(notice.message for notice in self.app._notifications)


@asynccontextmanager
async def run_dashboard(cluster, **options) -> AsyncIterator[RunningDashboard]:
    client = FakeClient(cluster)
    app = Dashboard(Connection("fake", create_client=lambda _: client), **options)
    async with app.run_test(size=(80, 24)) as pilot:
        await app.wait_until_loaded(60)
        yield RunningDashboard(app, pilot, client)
