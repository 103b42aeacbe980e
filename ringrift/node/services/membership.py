"""Keep this node's member record and its role in step with the cluster state."""

from functools import partial

import trio
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state.commands import JoinMember
from ringrift.cluster.state.members import Reach
from ringrift.node.context import NodeContext
from ringrift.node.lifecycle.format_hold import FormatHold
from ringrift.node.lifecycle.member import Membership, add_measurements, node_name
from ringrift.node.lifecycle.role_change import RoleChange, prepare_next_boot
from ringrift.node.runtime.activity import IDLE_INTERVAL_S
from ringrift.node.runtime.loops import Loop
from ringrift.node.service import Service
from ringrift.node.services.environment import EnvironmentMonitor
from ringrift.node.services.format_upgrade import build_format_loops
from ringrift.settings.directory import Identity
from ringrift.wire.certificates import root_fingerprint
from ringrift.wire.reports import NodeReport


class RoleService(Service):
    """Restarts the node when its role or the timing profile changes."""

    def __init__(self, node: NodeContext, environment: EnvironmentMonitor) -> None:
        async def restart(identity: Identity) -> None:
            await node.blocking(partial(prepare_next_boot, node.paths, identity))
            environment.request_restart("the node's role or the timing profile changed")
            await trio.sleep_forever()

        change = RoleChange(
            identity=node.identity,
            replica=node.replica,
            barrier=node.leader.barrier,
            restart=restart,
            wakeup=node.activity.watch(),
            clock=node.clock,
            log_error=node.log_error,
        )
        super().__init__([Loop("standing", "role changes", change.run, IDLE_INTERVAL_S)])


class MembershipService(Service):
    """Registers this boot, and upgrades the state format.

    Services that start later can assume that the node is a member, and that the state format is at
    least `MIN_WORKING_FORMAT`.
    """

    def __init__(self, node: NodeContext, environment: EnvironmentMonitor) -> None:
        self._node = node
        self._format_hold = FormatHold(node.paths.format_hold, node.clock, node.blocking)
        peers = node.peers
        boot = replace(
            node.boot,
            data=str(node.paths.data.absolute()),
            port_offset=node.options.port_offset,
            root=UNSET if peers is None else root_fingerprint(peers.credentials.root),
            panel_key=UNSET if peers is None else peers.credentials.derive_signing_key().public_key,
        )
        self.membership = Membership(
            join=JoinMember(
                node=node.me,
                name=node_name(node.settings, node.me),
                boot_record=boot,
                key=None if peers is None else peers.key,
            ),
            timing=node.identity.timing,
            replica=node.replica,
            propose=node.propose,
            reach=Reach if peers is None else peers.reach,
            can_sign=lambda: peers is not None and peers.credentials.signer is not None,
            wakeup=node.activity.watch(),
            on_restart=environment.request_restart,
            on_reset=self._reset_circuits,
            clock=node.clock,
            has_gpu=lambda: bool(node.devices.available),
            measure=partial(add_measurements, devices=node.devices),
            limit_format=self._format_hold.limit_format,
        )
        super().__init__(
            [
                Loop("format-hold", "upgrade hold", self._format_hold.run),
                Loop("membership", "cluster membership", self.membership.run, IDLE_INTERVAL_S),
                *build_format_loops(node),
            ]
        )

    def add_to_report(self, report: NodeReport) -> NodeReport:
        return replace(report, format_hold=self._format_hold.build_report())

    def _reset_circuits(self, circuit: str | None) -> None:
        """Reset a circuit breaker. None resets all, and restarts loops that are backing off."""
        self._node.circuits.reset(circuit)
        if circuit is None:
            self._node.supervisor.retry()
