"""Raise the cluster's state format, and hold back the node's work until that is possible."""

import trio

from ringrift.node.context import NodeContext
from ringrift.node.lifecycle.format_snapshot import SnapshottingProposer
from ringrift.node.raft import autopilot
from ringrift.node.runtime.activity import IDLE_INTERVAL_S
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.services.leader import ControllerDriver

POLL_INTERVAL_S = 0.1


def build_format_loops(node: NodeContext) -> list[Loop]:
    """Return the loop that raises the state format, and one that starts once work is possible.

    Loops start in order, so no later loop runs below `MIN_WORKING_FORMAT`.
    """
    driver = ControllerDriver(
        name=autopilot.NAME,
        decide=lambda: autopilot.plan_format_upgrade(node.state(), node.dead_nodes()),
        propose=SnapshottingProposer(
            node.propose, node.state, node.identity.incarnation, node.paths.data, node.bulk
        ),
        is_leader=node.is_leader,
        wakeup=node.activity.watch(node.is_leader),
        clock=node.clock,
        circuits=node.circuits,
        interval_s=node.settings.node.eviction_interval_s,
    )

    async def await_working_format(reporter: LoopReporter) -> None:
        while not node.state().can_work:
            await node.clock.sleep(POLL_INTERVAL_S)
        reporter.report(reason="the state format is supported")
        await trio.sleep_forever()

    interval_s = max(driver.interval_s, IDLE_INTERVAL_S)
    return [
        Loop(autopilot.NAME, "state format upgrade", driver.run, interval_s),
        Loop("format-check", "state format check", await_working_format),
    ]
