"""Relay selection for nodes that accept no inbound connections."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Reach
from ringrift.cluster.state.results import Done
from ringrift.node.net.mesh import choose_relays
from ringrift.wire.join import Place
from tests.support.cluster.state.cluster import Ledger, make_boot

OPEN = Reach(addresses=(Place("10.0.0.1", 8775),))


def make_cluster(voters: int, nodes: int, outbound_only: int) -> Ledger:
    ledger = Ledger.bootstrap()
    names = [(f"v{i}", OPEN) for i in range(voters)] + [(f"n{i}", OPEN) for i in range(nodes)]
    names += [(f"h{i}", Reach(inbound=False)) for i in range(outbound_only)]
    for name, reach in names:
        ledger.do(c.JoinMember(node=name, name=name, boot_record=make_boot(reach=reach)))
        if name.startswith("v"):
            ledger.do(c.ChangeRole(member=name, role="voter", by="n"))
    return ledger


@pytest.mark.extended
@given(
    voters=st.integers(0, 5),
    nodes=st.integers(0, 5),
    unreachable=st.sets(st.sampled_from([f"{kind}{i}" for kind in "vn" for i in range(5)])),
)
def test_chosen_relays_are_valid_and_stable(voters: int, nodes: int, unreachable: set[str]) -> None:
    ledger = make_cluster(voters, nodes, 1)
    chosen = choose_relays(ledger.state, "h0", unreachable)
    assert len(chosen) == min(3, voters + nodes + 1)
    command = c.JoinMember(
        node="h0", name="h0", boot_record=make_boot(reach=Reach(False, (), chosen))
    )
    assert isinstance(ledger.do(command), Done)
    ledger.state.check()
    assert choose_relays(ledger.state, "h0", unreachable) == chosen


def test_only_the_unreachable_relay_is_replaced() -> None:
    ledger = make_cluster(4, 4, 1)
    chosen = choose_relays(ledger.state, "h0", frozenset())
    ledger.do(
        c.JoinMember(node="h0", name="h0", boot_record=make_boot(reach=Reach(False, (), chosen)))
    )
    gone = next(name for name in chosen if name.startswith("v"))
    after = choose_relays(ledger.state, "h0", {gone})
    assert gone not in after
    assert len(set(chosen) & set(after)) == 2
    assert sum(name[0] in "vn" and name != "n" for name in after) >= 2


def test_relay_load_is_spread_across_nodes() -> None:
    ledger = make_cluster(4, 8, 30)
    load = Counter(
        relay for i in range(30) for relay in choose_relays(ledger.state, f"h{i}", frozenset())
    )
    assert len(load) >= 10
    assert max(load.values()) <= 30
