"""Three nodes as real processes on mutual TLS: founded, joined, at work together, and hard to kill.

Their children are the fake ones; everything else is production.
"""

import os
import signal

from ringrift.wire.actions import ChangeRole, SetNodeMode, TransferLeadership
from ringrift.wire.views import StatusView
from tests.node.process_cluster import (
    NAMES,
    cluster,
    leader_of,
    together,
)
from tests.node.process_support import games


def test_three_nodes_found_work_survive_kills_and_obey_through_each_other() -> None:
    with cluster() as here:
        here.found()
        told = here.until(together)
        assert {status.nodes[0].name for status in told.values()} == {"first"}

        # All of them work, and training uses what the others played.
        here.until(lambda t: {node.items > 0 for node in t["first"].nodes} == {True})
        here.until(lambda t: all(s.configs[0].champion is not None for s in t.values()))
        # Each knows how the others are.
        here.until(lambda t: all(n.slots == 2 and n.alive for s in t.values() for n in s.nodes))

        # A kill of the leader: another leads, nothing that was counted is lost, the killed returns.
        before = here.until(together)
        leader = leader_of(before)
        os.kill(before[leader].pid, signal.SIGKILL)
        after = here.until(
            lambda t: (
                together(t)
                and t[leader].pid != before[leader].pid
                and games(t[leader]) > games(before[leader])
            )
        )
        assert after[leader].term > before[leader].term

        # An election forced at any node, and a drain of another at any node.
        follower = next(name for name in NAMES if name != leader_of(after))
        wish = TransferLeadership(to=after[follower].node_id)
        here.until(lambda _: here.sites[follower].act(wish).text == f"{follower} leads now")
        moved = here.until(together)
        other = next(name for name in NAMES if name != follower)
        here.sites[other].act(SetNodeMode(node=follower, mode="draining"))
        here.until(lambda t: t[follower].nodes != () and _mode(t, follower) == "drained")
        here.sites[follower].act(SetNodeMode(node=follower, mode="active"))
        here.until(lambda t: games(t[other]) > games(moved[other]))
        healed = here.until(lambda t: together(t) and _sick(t) == [])

        # A damaged log: its voter goes without a vote, works on, and is given all of it anew.
        third = next(name for name in NAMES if name not in (leader_of(healed), other))
        segment = min((here.sites[third].data / "log").glob("*.log"))
        damaged = bytearray(segment.read_bytes())
        damaged[len(damaged) // 2] ^= 1
        segment.write_bytes(damaged)
        os.kill(healed[third].pid, signal.SIGKILL)
        hurt = here.until(
            lambda t: [at for at, loop, _ in _sick(t) if loop == "standing"] == [third]
        )
        assert "damaged" in next(why for _, loop, why in _sick(hurt) if loop == "standing")
        here.until(lambda t: games(t[third]) > games(hurt[third]))
        member = healed[third].node_id
        here.sites[other].act(ChangeRole(member=member, role="node"))
        here.until(lambda t: all(len(s.voters) == 2 for s in t.values()) and _sick(t) == [])
        here.sites[other].act(ChangeRole(member=member, role="voter"))
        here.until(lambda t: together(t) and _sick(t) == [])


def _sick(told: dict[str, StatusView]) -> list[tuple[str, str, str]]:
    return [
        (name, loop.name, loop.reason)
        for name, status in told.items()
        for loop in status.loops
        if loop.healthy is False
    ]


def _mode(told: dict[str, StatusView], name: str) -> str:
    return next(node.mode for node in told[name].nodes if node.name == name)
