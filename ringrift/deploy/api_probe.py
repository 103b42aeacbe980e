"""Check that a node's API and file transfers work as well after a change as before it."""

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from ringrift.deploy.fleet import Fleet
from ringrift.deploy.host import HostError, HostState, UnreachableError
from ringrift.wire.backup import BackupView
from ringrift.wire.decoding import json_decoder
from ringrift.wire.details import NodeDetailView, WorkListView
from ringrift.wire.files import ShardsView
from ringrift.wire.games import GamesView
from ringrift.wire.logs import LogsView
from ringrift.wire.token_views import TokensView
from ringrift.wire.views import AuditView, DayView, EventsView, ModelsView, SettingsView

Records = Mapping[Hashable, object]
"""The entries of a response by key, reduced to the facts that never change."""


def _list_models(view: ModelsView) -> Records:
    return {model.sha256: (model.config, model.generation, model.parent) for model in view.models}


def _list_shards(view: ShardsView) -> Records:
    return {shard.sha256: (shard.config, shard.games, shard.bytes) for shard in view.shards}


def _list_metrics(text: str) -> Records:
    lines = (line for line in text.splitlines() if line.startswith("# TYPE "))
    return {line.split()[2]: line for line in lines}


def _decode(view: type[Any], summarize: Callable[[Any], Records] = lambda _: {}) -> _Reader:
    return lambda body: summarize(json_decoder(view).decode(body))


_Reader = Callable[[str], Records]
_ROUTES: Final[dict[str, _Reader]] = {
    "/health": _decode(dict),
    "/ready": _decode(dict),
    "/metrics": _list_metrics,
    "/models?limit=20": _decode(ModelsView, _list_models),
    "/shards": _decode(ShardsView, _list_shards),
    "/work?limit=20": _decode(WorkListView),
    "/nodes/{id}": _decode(NodeDetailView),
    "/events/recent?limit=20": _decode(EventsView),
    "/audit?limit=20": _decode(AuditView),
    "/logs?limit=20": _decode(LogsView),
    "/settings": _decode(SettingsView),
    "/games": _decode(GamesView),
    "/day": _decode(DayView),
    "/backup": _decode(BackupView),
    "/tokens": _decode(TokensView),
}


@dataclass(frozen=True, slots=True)
class ProbeReport:
    """The results of probing a node, by the name of each probe.

    Attributes:
        errors: The probes that failed.
        records: The probes that succeeded, with what they returned.
        state_format: The newest state format of the node's release, which shows a downgrade.
    """

    errors: dict[str, str] = field(default_factory=dict[str, str])
    records: dict[str, Records] = field(default_factory=dict[str, Records])
    state_format: int = 0


def probe_node(fleet: Fleet, host: str, state: HostState) -> ProbeReport:
    """Request each route and transfer a file in each direction. Raises `HostError`."""
    status = state.status
    if status is None:
        return ProbeReport()
    report = ProbeReport(state_format=status.supported_format or 1)
    routes = {route.format(id=status.node_id): read for route, read in _ROUTES.items()}
    for route, response in fleet.call(host, "read_routes", routes=list(routes)).items():
        name = f"GET {route.partition('?')[0]}"
        try:
            if "error" in response:
                report.errors[name] = response["error"]
            else:
                report.records[name] = routes[route](response["body"])
        except (msgspec.DecodeError, IndexError) as error:
            report.errors[name] = f"invalid response: {error}"
    if "GET /shards" in report.records:
        _probe_transfers(fleet, host, state, report)
    return report


def _probe_transfers(fleet: Fleet, host: str, state: HostState, report: ProbeReport) -> None:
    assert state.status is not None
    own = (member for member in state.status.members if member.id == state.node_id)
    address = next((address for member in own for address in member.addresses), None)
    try:
        errors = fleet.call(host, "probe_transfers", address=address)
    except UnreachableError:
        raise
    except HostError as error:
        errors = {"listing the files": str(error)}
    for name, error in errors.items():
        if error is None:
            report.records[name] = {}
        else:
            report.errors[name] = error


def find_regression(before: ProbeReport, after: ProbeReport) -> str | None:
    """Describe a probe that got worse, if there is one. An older release may lack a route."""
    is_downgrade = after.state_format < before.state_format
    for name, error in after.errors.items():
        is_absent = is_downgrade and "status 404" in error
        if name in before.records and not is_absent:
            return f"{name} fails: {error}"
    for name, records in after.records.items():
        earlier = before.records.get(name, {})
        if earlier and not records:
            return f"{name} returns no entries"
        if any(earlier.get(key, facts) != facts for key, facts in records.items()):
            return f"{name} returns other facts than before the change"
    return None
