"""The consensus core agrees with the paper's definitions, and tolerates faulty members."""

import inspect
import random
import sys
import types

import pytest

from ringrift.node.hashgraph import consensus as consensus_module
from ringrift.node.hashgraph import graph as graph_module
from ringrift.node.hashgraph.consensus import Consensus
from ringrift.node.hashgraph.graph import Graph
from ringrift.wire.hashgraph import NO_PARENT, Event
from ringrift.wire.panels import compute_quorum, count_tolerated_faults
from tests.support.node.hashgraph.gossip_simulation import (
    GRAPH_ID,
    Simulation,
    list_order,
    sign_as,
    verify,
)
from tests.support.node.hashgraph.oracle import Oracle


def generate_events(seed: int) -> tuple[list[str], int, list[Event]]:
    """Return (keys, coin interval, events) for a graph with slow members, stale links and forks."""
    rng = random.Random(seed)
    size = (4, 4, 4, 6)[seed % 4]
    keys = [f"{seed} {member}" for member in range(size)]
    chains: list[list[Event]] = [[] for _ in keys]
    events: list[Event] = []
    weights = [1.0] * size
    for step in range(35 * size):
        if step % 12 == 0:
            weights = [rng.choice((0.15, 1, 1)) for _ in keys]
        me = rng.choices(range(size), weights)[0]
        other = rng.choices(range(size), [w * (m != me) for m, w in enumerate(weights)])[0]
        forks = me == 0 and seed % 2 and rng.random() < 0.2
        own = (rng.choice(chains[me][-3:]) if forks else chains[me][-1]) if chains[me] else None
        heard = rng.choice(chains[other][-(2 if other == 0 else 1) :]) if chains[other] else None
        event = Event(
            GRAPH_ID,
            me,
            0 if own is None else own.sequence + 1,
            rng.randrange(step + 1) if me == 0 else step,
            NO_PARENT if own is None else own.hash,
            NO_PARENT if heard is None else heard.hash,
            step.to_bytes(2),
        ).sign(sign_as(keys[me]))
        chains[me].append(event)
        events.append(event)
    return keys, (2, 3, 3, 10, 3)[seed % 5], events


def shuffle_topologically(events: list[Event], rng: random.Random) -> list[Event]:
    """Return another order in which a member could receive the events."""
    waiting, known, order = list(events), {NO_PARENT}, []
    while waiting:
        ready = [e for e in waiting[:40] if {e.self_parent, e.other_parent} <= known]
        order.append(event := rng.choice(ready))
        waiting.remove(event)
        known.add(event.hash)
    return order


def compare_with_oracle(seed: int, graph_type=Graph, consensus_type=Consensus):
    """Return the consensus state of a random graph, and whether it matches the oracle."""
    keys, coin_interval, events = generate_events(seed)
    consensus = consensus_type(graph_type(GRAPH_ID, keys, verify), coin_interval)
    received = shuffle_topologically(events, random.Random(seed))
    if seed % 4 == 1:  # A first-round witness that arrives after every witness that can vote on it.
        late = Event(GRAPH_ID, 0, 0, 0, NO_PARENT, NO_PARENT, b"late").sign(sign_as(keys[0]))
        events, received = [*events, late], [*received, late]
    for event in received:
        consensus.add(event)
    if seed not in ORACLE_RESULTS:
        oracle = Oracle(events, len(keys), coin_interval)
        fame = {x: oracle.fame(x) for x in oracle.events if oracle.is_witness(x)}
        ORACLE_RESULTS[seed] = [oracle.round(e.hash) for e in received], fame, oracle.order()
    rounds, fame, order = ORACLE_RESULTS[seed]
    witnesses = (x for xs in consensus.witnesses.values() for x in xs)
    actual_fame = {received[x].hash: consensus.fame.get(x) for x in witnesses}
    # The oracle cannot know that a round was already decided when a late witness arrived.
    is_equal = (consensus.rounds, actual_fame, list_order(consensus)[: len(order)]) == (
        rounds,
        fame,
        order,
    )
    return consensus, is_equal


ORACLE_RESULTS = {}


@pytest.mark.extended
@pytest.mark.parametrize("graphs", [12, pytest.param(400, marks=pytest.mark.slow)])
def test_rounds_fame_and_order_match_the_oracle(graphs: int) -> None:
    states = []
    for seed in range(graphs):
        consensus, is_equal = compare_with_oracle(seed)
        assert is_equal, seed
        states.append(consensus)
    assert any(it.coin_flips for it in states)
    assert any(it.graph.forks for it in states)
    assert any(False in it.fame.values() for it in states)
    assert sum(len(list_order(it)) for it in states) > 20 * graphs


PLANTED_BUGS = {
    "a quorum of exactly two thirds": ("compute_quorum(len(keys))", "-(-2 * len(keys) // 3)"),
    "forks are ignored": ("for member in self.forks:", "for member in ():"),
    "own forks are ignored": ("index if previous == self_parent else FORKED", "index"),
    "seeing is ancestry": (" and self.vertices[x].latest[self.get_creator(y)] != FORKED", ""),
    "rounds advance by seeing": ("if graph.strongly_sees(x, w)", "if graph.sees(x, w)"),
    "a majority decides fame": ("if count >= self.graph.quorum:", "if count >= 1:"),
    "ties vote no": ("return yes >= no,", "return yes > no,"),
    "coin rounds decide": (" or distance % self._coin_round_interval == 0:", ":"),
    "the coin is a biased byte": ("_COIN_BYTE: Final = 32", "_COIN_BYTE: Final = 63"),
    "late witnesses get no votes": ("for y in later:", "for y in ():"),
    "forks are never recorded": ("if twin != index and", "if False and"),
    "one famous witness orders an event": (
        "for witness in famous_witnesses:\n",
        "for witness in famous_witnesses[:1]:\n",
    ),
    "the earliest timestamp counts": ("times[len(times) // 2]", "times[0]"),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", PLANTED_BUGS)
def test_planted_bug_is_caught(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    old, new = PLANTED_BUGS[bug]
    sources = [inspect.getsource(module) for module in (graph_module, consensus_module)]
    assert sum(source.count(old) for source in sources) == 1
    mutant = types.ModuleType("mutant")
    monkeypatch.setitem(sys.modules, "mutant", mutant)
    exec(sources[0].replace(old, new), mutant.__dict__)
    graph_type = mutant.Graph
    exec(sources[1].replace(old, new), mutant.__dict__)
    assert not all(
        compare_with_oracle(seed, graph_type, mutant.Consensus)[1] for seed in range(400)
    )


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(22))
def test_honest_members_agree_and_finish_despite_faults(seed: int) -> None:
    simulation = Simulation(seed, 3 + seed % 11)
    assert simulation.run()
    assert simulation.find_violation() is None


def test_partitioned_minority_stops_creating_events() -> None:
    simulation = Simulation(1, 7, faults=("liar",))
    members = [member.faces[0] for member in simulation.members]
    for participant in members:
        participant.submit(b"result")
        participant.advance(0, 0)
    first, second = members[:2]
    for peer in members[1:]:
        first.receive(peer.respond(first.build_request()))
    for _ in range(200):
        for me, peer in ((second, first), (first, second)):
            me.receive(peer.respond(me.build_request()))
            me.advance(0, 0)
    assert first.is_voting and len(first.graph.vertices) < 40


@pytest.mark.parametrize("members", range(1, 14))
def test_any_two_quorums_share_an_honest_member(members: int) -> None:
    quorum, faults = compute_quorum(members), count_tolerated_faults(members)
    assert 2 * quorum - members > faults
    assert members - faults >= quorum
