"""An in-memory node that serves the sample dashboard data to Textual tests."""

import asyncio
from collections.abc import AsyncIterator

import dashboard
import msgspec

from ringrift.client import ClientError
from ringrift.tui.rows import matching
from ringrift.wire.actions import (
    ActionReply,
    ActionRequest,
    CancelWork,
    RestartNode,
    SetConfigMode,
    SetNodeMode,
    ShareSettings,
    TransferLeadership,
)
from ringrift.wire.views import DayView, EventView, ModelsView, SettingsView, StatusView


class FakeSource:
    """A data source that applies actions immediately.

    Set `problem` to simulate an unreachable node, or `refusal` to reject settings requests.
    """

    def __init__(self) -> None:
        self.now = dashboard.STATUS
        self.networks = dashboard.MODELS
        self.settings_now = dashboard.SETTINGS
        self.refusal: ClientError | None = None
        self.recorded = dashboard.EVENTS
        self.asked: list[ActionRequest] = []
        self.problem: ClientError | None = None
        self.fresh: asyncio.Queue[EventView] = asyncio.Queue()

    async def status(self) -> StatusView:
        self._answer()
        return self.now

    async def models(self) -> ModelsView:
        self._answer()
        return self.networks

    async def day(self) -> DayView:
        self._answer()
        return dashboard.DAY

    async def settings(self) -> SettingsView:
        self._answer()
        if self.refusal is not None:
            raise self.refusal
        return self.settings_now

    async def recent_events(
        self, limit: int = 100, after: int | None = None, match: str = ""
    ) -> tuple[EventView, ...]:
        self._answer()
        later = (e for e in self.recorded if after is None or e.seq > after)
        return tuple(e for e in later if matching(e, match))[-limit:]

    async def events(self) -> AsyncIterator[EventView]:
        while True:
            yield await self.fresh.get()

    async def act(self, request: ActionRequest) -> ActionReply:
        self._answer()
        if self.refusal is not None and isinstance(request, ShareSettings):
            raise self.refusal
        self.asked.append(request)
        change = msgspec.structs.replace
        match request:
            case SetNodeMode():
                nodes = tuple(
                    change(n, mode=request.mode) if n.id == request.node else n
                    for n in self.now.nodes
                )
                self.now = change(self.now, nodes=nodes)
                text = f"node {request.node} shall be {request.mode}"
            case RestartNode():
                self.now = change(self.now, pid=self.now.pid + 1, uptime_s=1.0)
                text = f"node {request.node} restarts"
            case SetConfigMode():
                configs = tuple(
                    change(c, mode=request.mode) if c.name == request.config else c
                    for c in self.now.configs
                )
                self.now = change(self.now, configs=configs)
                text = f"{request.config} shall be {request.mode}"
            case CancelWork():
                work = tuple(w for w in self.now.work if w.id != request.item)
                self.now = change(self.now, work=work)
                text = f"work item {request.item} cancelled"
            case TransferLeadership():
                heir = request.to or self.now.voters[-1]
                self.now = change(self.now, leader_id=heir, term=self.now.term + 1)
                text = f"the leader hands over to {request.to}"
            case _:
                text = "done as asked"
        return ActionReply(index=1900, text=text)

    def _answer(self) -> None:
        if self.problem is not None:
            raise self.problem
