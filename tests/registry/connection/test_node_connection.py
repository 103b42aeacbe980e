"""Requests and event streams that outlive their node."""

import threading
from itertools import islice

import pytest

from ringrift.client import NotRunningError, RefusedError
from ringrift.registry.connection import events, failover
from ringrift.registry.connection.events import follow_events
from ringrift.registry.connection.failover import MAX_CONNECTION_AGE_S, NodeConnection
from tests.support import dashboard
from tests.support.dashboard import change


class FakeClient:
    """A node and its client. It stops after streaming the events in `pending`."""

    def __init__(self, address, first_seq):
        self.address = address
        self.first_seq = first_seq
        self.is_up = True
        self.connections = 0
        self.recorded = []
        self.pending = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def close(self):
        pass

    def record(self, index, text):
        seq = self.first_seq + len(self.recorded)
        event = change(dashboard.EVENTS[0], seq=seq, at=float(index), index=index, text=text)
        self.recorded.append(event)
        return event

    def status(self):
        if not self.is_up:
            raise NotRunningError(f"{self.address} is down.")
        return dashboard.STATUS

    def recent_events(self, limit, after=None, match=""):
        self.status()
        return tuple(event for event in self.recorded if event.seq > (after or 0))[-limit:]

    def events(self):
        self.status()
        while self.pending:
            yield self.record(*self.pending.pop(0))
        self.is_up = False
        self.status()


@pytest.fixture
def nodes(monkeypatch):
    found = {"a": FakeClient("a", 500), "b": FakeClient("b", 1)}

    def connect(address):
        found[address].connections += 1
        return found[address]

    monkeypatch.setattr(failover, "Client", connect)
    monkeypatch.setattr(events, "RECONNECT_INTERVAL_S", 0)
    return found


def read_address(client):
    client.status()
    return client.address


def test_read_moves_to_another_node_and_stays_there(nodes):
    warnings = []
    connection = NodeConnection(["a", "b"], warnings.append)
    assert connection.read(read_address) == "a"
    nodes["a"].is_up = False
    assert connection.read(read_address) == "b"
    nodes["a"].is_up = True
    connection.close()
    assert connection.read(read_address) == "b"
    assert len(warnings) == 1


def test_refusal_is_not_repeated_elsewhere(nodes):
    def refuse(client):
        raise RefusedError("unknown work item", 404)

    with pytest.raises(RefusedError):
        NodeConnection(["a", "b"], pytest.fail).read(refuse)
    assert nodes["b"].connections == 0


def test_old_connection_is_reopened_so_that_its_certificate_is_renewed(nodes):
    times = [0.0]
    connection = NodeConnection(["a"], pytest.fail, now=lambda: times[-1])
    for now, connections in ((0, 1), (60, 1), (MAX_CONNECTION_AGE_S, 2)):
        times.append(now)
        connection.connect()
        assert nodes["a"].connections == connections


@pytest.mark.parametrize("recorded_by_b", [1, 3, 5])
def test_events_continue_on_another_node_without_gaps_or_repeats(nodes, recorded_by_b):
    log = [(1, "old"), (2, "first"), (3, "second"), (3, "third"), (4, "fourth"), (5, "fifth")]
    for entry in log[:2]:
        nodes["a"].record(*entry)
    nodes["a"].pending = log[2:3]
    for entry in log[:recorded_by_b]:
        nodes["b"].record(*entry)
    nodes["b"].pending = log[recorded_by_b:]
    followed = follow_events(NodeConnection(["a", "b"], print), 1, print)
    assert [event.text for event in islice(followed, 5)] == [text for _, text in log[1:]]


def test_each_outage_is_reported_once(nodes, monkeypatch):
    node = nodes["a"]
    node.record(1, "before")
    waits = []

    def wait(_seconds):
        waits.append(None)
        if len(waits) % 3 == 0:
            node.is_up = True
            node.record(len(waits), "missed")
            node.pending = [(len(waits) + 1, "streamed")]

    monkeypatch.setattr(events.time, "sleep", wait)
    warnings = []
    followed = follow_events(NodeConnection(["a"], warnings.append), 1, warnings.append)
    texts = [event.text for event in islice(followed, 5)]
    assert texts == ["before", "missed", "streamed", "missed", "streamed"]
    assert len(warnings) == 2


def test_silent_node_does_not_hold_up_the_next(nodes, monkeypatch):
    monkeypatch.setattr("ringrift.client.racing.STAGGER_S", 0.01)
    done = threading.Event()
    nodes["a"].status = lambda: done.wait(30)
    assert NodeConnection(["a", "b"], print).connect().address == "b"
    done.set()
