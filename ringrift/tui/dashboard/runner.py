"""Confirm actions with the user and submit them."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from operator import attrgetter
from typing import Any, Final

from textual.app import App
from textual.screen import Screen

from ringrift.client import ClientError, RefusedError
from ringrift.tui.dashboard.connection import Connection
from ringrift.tui.dashboard.plans import (
    NotApplicableError,
    Plan,
    find_setting,
    list_warnings,
    require_possible,
)
from ringrift.tui.dashboard.poller import Poller
from ringrift.tui.dashboard.session import RunAction
from ringrift.tui.dashboard.setting_values import format_value, parse_value
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.dashboard.widgets.dialogs import ConfirmDialog, SettingDialog
from ringrift.wire.actions import ActionRequest, SetChampion, ShareSettings
from ringrift.wire.impact import find_obstacle
from ringrift.wire.views import SettingView

ERROR_TIMEOUT_S: Final = 12.0
OpenDialog = Callable[[Screen[Any], Callable[[Any], Any]], Awaitable[None]]


class ActionRunner:
    """Shows an action's confirmation, then submits its requests in the background, in order."""

    def __init__(
        self, app: App[None], connection: Connection, poller: Poller, open_dialog: OpenDialog
    ) -> None:
        self._app, self._connection, self._poller = app, connection, poller
        self._open_dialog = open_dialog
        self._lock = asyncio.Lock()

    async def confirm(self, intent: RunAction, on_confirmed: Callable[[], None]) -> None:
        """Open the dialog for an action, or explain why the action does not apply."""
        data, action = self._poller.data, intent.action
        assert data is not None
        subjects = [subject for subject in intent.subjects if action.applies(data, subject)]
        try:
            if not subjects and not action.optional_subject:
                raise NotApplicableError(f"{action.command} does not apply to the selection.")
            if action.plan is None:
                require_possible(data.status, [ShareSettings(values=())])
                await self._edit_setting(data, subjects, intent.value)
                return
            plan = action.plan(data, subjects)
            require_possible(data.status, plan.requests)
        except NotApplicableError as error:
            self._app.notify(str(error), severity="warning", markup=False, timeout=ERROR_TIMEOUT_S)
            return

        warnings = list_warnings(data.status, plan.requests)

        async def submit(confirmed: bool | None) -> None:
            if not confirmed:
                return
            current = self._poller.data or data
            is_blocked = any(find_obstacle(current.status, each) for each in plan.requests)
            if is_blocked or set(list_warnings(current.status, plan.requests)) - set(warnings):
                await self.confirm(intent, on_confirmed)  # The impact has changed meanwhile.
                return
            on_confirmed()
            self._app.run_worker(self._submit(plan, data))

        skipped = len(intent.subjects) - len(subjects) if not action.optional_subject else 0
        note = f" The action does not apply to {skipped} of the marked rows." if skipped else ""
        dialog = ConfirmDialog(
            plan.question,
            plan.impact + note,
            action.command,
            warnings=warnings,
            dangerous=action.dangerous,
            typed_answer=plan.typed_answer,
        )
        await self._open_dialog(dialog, submit)

    async def _submit(self, plan: Plan, data: ClusterData) -> None:
        """Submit each request. A refusal skips one request; any other error stops the rest."""
        results: list[str] = []
        errors: list[str] = []
        async with self._lock:
            for request in plan.requests:
                try:
                    await self._check_still_current(request, data)
                    reply = await self._connection.client.act(request)
                    results.append(f"{reply.text} (log #{reply.index})")
                except (ClientError, NotApplicableError) as error:
                    errors.append(str(error))
                    if not isinstance(error, RefusedError) or error.status >= 500:
                        break
        total = len(plan.requests)
        summary = f"{len(results)} of {total} requests were committed." if total > 1 else ""
        if errors:
            message = f"{summary} {errors[-1]}".strip()
            self._app.notify(message, severity="error", markup=False, timeout=ERROR_TIMEOUT_S)
        else:
            self._app.notify(summary or results[0], markup=False)
        self._poller.refresh()

    async def _check_still_current(self, request: ActionRequest, confirmed: ClusterData) -> None:
        """Refuse a rollback if the champion has changed since the user saw the confirmation."""
        if isinstance(request, SetChampion) and request.model is None:
            status = await self._connection.client.status()
            get_holder = attrgetter("cpu_champion" if request.title else "champion")
            holders = {config.name: get_holder(config) for config in status.configs}
            if holders.get(request.config) != get_holder(confirmed.configs[request.config]):
                raise NotApplicableError("The champion has changed, so nothing was rolled back.")

    async def _edit_setting(self, data: ClusterData, names: Sequence[str], value: str) -> None:
        setting = find_setting(data, names[0])
        if setting is None or len(names) > 1:
            raise NotApplicableError("Select one setting to edit.")
        await self._ask_for_value(setting, value or format_value(setting.value), "")

    async def _ask_for_value(self, setting: SettingView, value: str, error: str) -> None:
        def submit(typed: str | None) -> None:
            if typed is not None:
                self._app.run_worker(self._submit_value(setting, typed, self._poller.input_count))

        await self._open_dialog(SettingDialog(setting, value, error), submit)

    async def _submit_value(self, setting: SettingView, typed: str, input_count: int) -> None:
        request = ShareSettings(values=((setting.name, parse_value(typed, setting.value)),))
        try:
            async with self._lock:
                reply = await self._connection.client.act(request)
        except ClientError as error:
            if self._poller.input_count == input_count:
                await self._ask_for_value(setting, typed, str(error))
            else:  # The user has moved on, and the editor would capture unrelated keys.
                self._app.notify(
                    str(error), severity="error", markup=False, timeout=ERROR_TIMEOUT_S
                )
        else:
            self._app.notify(f"{reply.text} (log #{reply.index})", markup=False)
            self._poller.refresh()
