"""End an upgrade by releasing the state format hold. A failure leaves the hold in place."""

from collections.abc import Mapping
from typing import Final

from ringrift.base.format import join_names
from ringrift.deploy.fleet import Fleet, FleetError
from ringrift.deploy.host import HostState, find_cluster_status
from ringrift.wire.problems import kinds
from ringrift.wire.views import StatusView

FINALIZE_TIMEOUT_S: Final = 60.0


def finalize_format(fleet: Fleet) -> int:
    """Release the state format hold, wait for the leader to raise the format, and return it.

    Raises:
        FleetError: The upgrade is incomplete, or the format was not raised in time.
    """
    states = fleet.begin(lock=True)
    view = find_cluster_status(states)
    if view is None:
        raise FleetError("The cluster has no leader. Nothing was changed")
    status = view[1]
    usable = {host: states[host] for host in fleet.usable(states) if states[host].node_id}
    if obstacle := find_obstacle(usable, status):
        raise FleetError(f"{obstacle}. Nothing was changed")
    for problem in status.problems or ():
        if problem.kind == kinds.REGRESSING.code:
            fleet.runtime.log(
                f"Warning: {problem.what}: {problem.because}. If the upgrade is the cause, a "
                "downgrade cannot fix it once the state format is raised."
            )
    # Any voter's hold keeps the format, so a failure before the last voter has no effect.
    held = sorted((host for host in usable if usable[host].held), key=lambda h: usable[h].votes)
    try:
        raised = _raise_format(fleet, held, status.supported_format)
    except FleetError, KeyboardInterrupt:
        build = status.build or status.version
        fleet.run_on_any(held, lambda host: fleet.call(host, "hold_format", build=build))
        raise
    for host in held:
        fleet.record(host, "released the state format")
    fleet.run_on(usable, lambda host: fleet.call(host, "finalize"))
    return raised


def find_obstacle(states: Mapping[str, HostState], status: StatusView) -> str | None:
    """Return why the format would not rise if the members in `states` released their holds."""
    releases = {
        None if state.trial or state.service == "manual" else state.release
        for state in states.values()
    }
    if None in releases or len(releases) > 1:
        return (
            "The upgrade is incomplete: `ringrift fleet status` must show the same release on all "
            "hosts. Run `ringrift fleet upgrade` again"
        )
    down = [node.name for node in status.nodes if node.id in status.voters and not node.alive]
    if down:
        return f"All voters must be running, but {down[0]} is not"
    managed = {state.node_id for state in states.values()}
    live = {node.id for node in status.nodes if node.alive is not False}
    target = status.supported_format or 1
    behind = [
        member.name
        for member in status.members
        if member.id in live - managed and (member.supported_format or target) < target
    ]
    if behind:
        return (
            f"State format {target} is not supported, or is held back, by {join_names(behind)}, "
            "which this command cannot reach through the inventory. Upgrade or stop those nodes"
        )
    return None


def _raise_format(fleet: Fleet, held: list[str], target: int | None) -> int:
    for host in held:
        fleet.run_on([host], lambda host: fleet.call(host, "release_hold"))
        if not fleet.usable([host]):
            raise FleetError(f"Cannot release the hold on {host}. The format is still held")
    for _ in fleet.poll(FINALIZE_TIMEOUT_S):
        view = find_cluster_status(fleet.observe())
        if view is not None and target is not None and view[1].active_format == target:
            return target
    raise FleetError(
        "The state format was not raised, because a voter or a live node holds it or runs older "
        "code. The holds were restored. `ringrift members` lists the builds"
    )
