"""Port allocation for the nodes that tests start."""

import pytest

from tests.support import ports


def test_nodes_that_have_not_started_get_different_ports(monkeypatch):
    monkeypatch.setattr(ports, "_is_free", lambda port: True)
    workers = [ports.PortOffsets(worker, 4) for worker in range(4)]
    offsets = [worker.allocate() for worker in workers for _ in range(700)]
    chosen = [port + offset for offset in offsets for port in ports.NODE_PORTS]
    assert len(set(chosen)) == len(chosen)


def test_offset_with_a_busy_port_is_skipped(monkeypatch):
    busy, *free = ports.OFFSETS
    monkeypatch.setattr(ports, "_is_free", lambda port: port != 8775 + busy)
    offsets = ports.PortOffsets(0, 1)
    assert {offsets.allocate() for _ in ports.OFFSETS} == set(free)


def test_allocation_fails_if_every_port_is_busy(monkeypatch):
    monkeypatch.setattr(ports, "_is_free", lambda port: False)
    with pytest.raises(RuntimeError):
        ports.PortOffsets(0, 1).allocate()
