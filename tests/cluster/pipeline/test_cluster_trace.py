"""A golden trace of how the leader handles failing, stuck and unreachable nodes.

Each line of `golden/cluster.txt` shows a command and its result. After an intended change,
regenerate it by running this file with `UPDATE_GOLDEN=1`.
"""

import os

from ringrift.cluster.pipeline.cluster import expiry
from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Claimed, Queued, format_result_message
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    Ledger,
    join_command,
    sha,
)
from tests.support.paths import ROOT

GOLDEN = ROOT / "tests/cluster/pipeline/golden/cluster.txt"
STEP_S = 10.0


class ScriptedCluster:
    """A leader whose controllers run every ten seconds, with scripted nodes."""

    def __init__(self) -> None:
        self.ledger = Ledger.bootstrap()
        timeouts = LeaseTimeouts(claim_s=30.0, session_s=1e9, overrun_s=20.0, unclaimed_s=60.0)
        self.leases = LeaseTable(timeouts)
        self.renewing: set[tuple[str, int, int]] = set()
        self.now = 0.0
        self.lines: list[str] = []

    def wait(self, seconds: float) -> None:
        """Advance time, renewing leases and running the leader's controllers."""
        until = self.now + seconds
        while self.now < until:
            self.now += STEP_S
            state = self.ledger.state
            for node, item, claim in self.renewing:
                self.leases.renew(1, state, node, [(item, claim)], self.now)
            for decide in (
                self.leases.expire_claims,
                self.leases.reap_claims,
                self.leases.relax_constraints,
            ):
                for command in decide(1, state, self.now):
                    self.propose("leader", command)
            for command in expiry.expire_tokens(state, int(self.now * 1000)):
                self.propose("leader", command)

    def propose(self, actor: str, command: c.Command) -> None:
        applied = self.ledger.apply(command)
        if isinstance(applied.result, Claimed):
            skipped = ", ".join(f"{reason} {n}" for reason, n in applied.result.rejections.items())
            result = f"items {applied.result.items}, skipped: {skipped or 'none'}"
        else:
            result = str(format_result_message(applied.result))
        self.lines.append(f"{self.now:4.0f} s  {actor}: {c.describe_command(command)} => {result}")

    def claim(self, node: str) -> tuple[int, int] | None:
        """Claim one item for a node and keep renewing its lease."""
        command = c.ClaimWork(node=node, boot=1, kinds=("selfplay",), slots=1)
        self.propose(node, command)
        held = [i for i in self.ledger.state.work.claimed_by(node) if i.claim is not None]
        if not held or held[-1].claim is None:
            return None
        self.renewing.add((node, held[-1].id, held[-1].claim.index))
        return held[-1].id, held[-1].claim.index

    def add(self, **options: object) -> int:
        command = c.AddWork(
            config=CONFIG, payload=SELFPLAY, priority=50, max_attempts=3, timeout_s=100, **options
        )  # pyright: ignore[reportArgumentType]
        added = self.ledger.do(command)
        assert isinstance(added, Queued)
        self.lines.append(f"{self.now:4.0f} s  #{added.item} is queued {options or ''}")
        return added.item


def test_failure_handling_matches_the_golden_trace() -> None:
    cluster = ScriptedCluster()
    for node in ("m", "o"):
        cluster.ledger.do(join_command(node))
    cluster.lines.append("-- an item fails on one node and no other node claims it")
    cluster.add()
    held = cluster.claim("m")
    assert held is not None
    cluster.propose("m", c.FailWork(item=held[0], claim=held[1], reason="no memory"))
    cluster.renewing.clear()
    assert cluster.claim("m") is None
    cluster.wait(70)
    held = cluster.claim("m")
    assert held is not None
    cluster.propose("m", c.CompleteWork(item=held[0], claim=held[1], outcome=SELFPLAY_DONE))
    cluster.renewing.clear()
    cluster.lines.append("-- a node stops renewing its lease")
    cluster.add()
    cluster.claim("m")
    cluster.renewing.clear()
    cluster.wait(40)
    cluster.lines.append("-- a node exceeds the item timeout")
    held = cluster.claim("o")
    assert held is not None
    cluster.wait(140)
    late = c.CompleteWork(item=held[0], claim=held[1], outcome=SELFPLAY_DONE)
    cluster.propose("o", late)
    cluster.renewing.clear()
    cluster.propose("alice", c.CancelWork(item=held[0], by="alice"))
    cluster.lines.append("-- an item with a dependent targets an unreachable node")
    first = cluster.add(target="o")
    cluster.add(depends_on=(first,))
    cluster.claim("n")
    cluster.wait(70)
    held = cluster.claim("n")
    assert held is not None
    cluster.propose("n", c.CompleteWork(item=held[0], claim=held[1], outcome=SELFPLAY_DONE))
    cluster.renewing.clear()
    cluster.claim("n")
    cluster.lines.append("-- an unused token expires")
    cluster.propose("alice", c.CreateToken(token=sha(7), role="node", lifetime_s=330, by="alice"))
    cluster.wait(20)
    trace = "\n".join(cluster.lines) + "\n"
    if os.environ.get("UPDATE_GOLDEN"):
        GOLDEN.write_text(trace, encoding="utf-8")
    assert trace == GOLDEN.read_text(encoding="utf-8")
