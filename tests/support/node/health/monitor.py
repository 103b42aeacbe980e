"""Drive a node's health reporting through simulated time."""

from dataclasses import replace
from typing import Any

import msgspec

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.state import commands as c
from ringrift.node.api.views import ProcessInfo, build_status_view
from ringrift.node.health.problems import ProblemTracker
from ringrift.node.health.reachability import Reachability
from ringrift.wire.peer import SoftState
from ringrift.wire.views import StatusView
from tests.support import dashboard
from tests.support.cluster.state.cluster import make_boot
from tests.support.node.health.observations import cluster, observed

STEP_S = 0.5
NODES = ("n", "a", "b", "x")
HEALTHY = SoftState(sick_loops=(), memory_tier="NORMAL", cpu_percent=100.0, slots=2)


def data_of(node: str) -> str:
    return f"/srv/{node}'s data"


class Monitor:
    """The view from node `me` of voters n, a and b, and non-voter x.

    `kinds` and `levels` collect every problem kind and health level that was reported.
    """

    def __init__(self, me: str = "n") -> None:
        self.me, self.now = me, 0.0
        self.ledger = cluster("a", "b")
        self.kinds, self.levels = set[str](), set[str | None]()
        self._heard_at: dict[str, float] = {}
        self._reachability, self._problems = Reachability(), ProblemTracker()
        for node in NODES:
            self.describe(node, data=data_of(node), port_offset=100)

    def describe(self, node: str, **fields: Any) -> None:
        """Change fields of a node's current boot."""
        rows, change = self.ledger.state.members.rows, msgspec.structs.replace
        rows[node] = change(rows[node], boot_record=change(rows[node].boot_record, **fields))

    def reboot(self, node: str) -> None:
        boot = self.ledger.state.members.rows[node].boot + 1
        self.ledger.do(c.JoinMember(node=node, name=node, boot_record=make_boot(boot=boot)))

    def run(
        self,
        seconds: float = 1.0,
        *,
        silent: str = "",
        dead: str = "",
        soft: dict[str, SoftState] | None = None,
        **fields: Any,
    ) -> StatusView:
        """Advance time while the `silent` nodes hang and gossip reports the `dead` ones."""
        state = self.ledger.state
        linked = tuple(node for node in NODES if node not in dead)
        base = observed(
            tuple(dead),
            dict.fromkeys(NODES, HEALTHY) | (soft or {}),
            alive=linked,
            me=self.me,
            loops=(dashboard.loop("replica"),),
        )
        who = ProcessInfo("0" * 32, self.me, self.me, "1", "voter", 1, data=data_of(self.me))
        models, end = build_models_view(snapshot_registry(state, {}), 0), self.now + seconds
        while True:
            self.now += STEP_S
            self._heard_at |= {node: self.now for node in linked if node not in silent}
            heard_s = {node: self.now - at for node, at in self._heard_at.items()}
            seen = replace(base, heard_s=heard_s, uptime_s=self.now, **fields)
            seen = self._reachability.update(state, seen, self.now, STEP_S)
            problems = self._problems.update(state, seen, self.now)
            status = build_status_view(state, models, who, seen, problems)
            self.kinds.update(problem.kind for problem in problems)
            self.levels.add(status.health.level)
            if self.now >= end:
                return status
