"""An in-memory model of file replication."""

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Reach
from ringrift.node.data.departure import DepartureRule, DepartureScan
from ringrift.node.data.placement import (
    ReplicaPlacement,
    ReplicaScan,
)
from tests.support.cluster.state.cluster import CONFIG, Ledger, make_boot, sha

EMPTY = frozenset[str]()


async def confirm_all(node: str, keepers) -> set[str]:
    return set(keepers)


class Fleet:
    """Simulated nodes that replicate files according to one shared state, without networking."""

    def __init__(self, nodes: list[str]) -> None:
        self.ledger = Ledger.bootstrap()
        self.disks: dict[str, set[str]] = {"n": set()}
        self.full = set[str]()
        for node in nodes:
            self.join(node)

    def join(self, node: str, *, ephemeral: bool = False, reach: Reach | None = None) -> None:
        boot = replace(make_boot(reach=reach), ephemeral=ephemeral)
        self.ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
        self.disks[node] = set()

    def add_shard(self, node: str, number: int) -> None:
        """Store and register a shard on a node."""
        self.ledger.submit(0, 0, c.OpenSession(owner=node, boot=1))
        facts = c.ShardFacts(
            sha256=sha(number), bytes=1, config=CONFIG, run_id=f"{number:032x}", first_game=0,
            games=1, decisions=9, full_rows=9, steps=9, source="untrained",
        )  # fmt: skip
        self.ledger.submit(
            self.ledger.state.index, 1, c.RegisterShard(item=9, claim=1, shard=facts)
        )
        self.disks[node].add(sha(number))

    def scan(self, node: str, unreachable: frozenset[str] = EMPTY) -> ReplicaScan:
        state = self.ledger.state
        scan = ReplicaScan(
            state,
            node,
            self.disks[node],
            unreachable,
            ReplicaPlacement.from_state(state, unreachable, self.full),
        )
        scan.add_files(state.needed_files())
        return scan

    def scan_departures(self, unreachable=EMPTY, backed_up=EMPTY) -> DepartureScan:
        state = self.ledger.state
        rule = DepartureRule.from_state(state, unreachable, self.full, backed_up)
        scan = DepartureScan(state, rule)
        scan.add_files(state.needed_files())
        return scan

    def drain(self, *nodes: str) -> None:
        for node in nodes:
            self.ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))

    def replicate(self, unreachable: frozenset[str] = EMPTY) -> int:
        """Run one replication round on each reachable node. Return the number of copies made."""
        copied = 0
        for node in sorted(self.disks.keys() - unreachable):
            scan = self.scan(node, unreachable)
            fetched = [sha256 for _, sha256 in scan.fetch]
            assert all(any(sha256 in self.disks[o] for o in self.disks.keys() - unreachable)
                       for sha256 in fetched)  # fmt: skip
            self.disks[node].update(fetched)
            copied += len(fetched)
            report = c.ReportFiles(node=node, has=(*scan.has, *fetched), lacks=tuple(scan.lacks))
            self.ledger.do(report)
        return copied
