"""Faults of the machine that must not keep a node down or raise a false alarm."""

import errno
import json
import os
from pathlib import Path
from unittest.mock import Mock

import psutil
import pytest
import trio

from ringrift.base.limits import detect_usable_memory
from ringrift.doctor.machine import check_memory
from ringrift.node.health import host
from ringrift.node.membership.tailscale import parse_tailscale_status
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.runtime.preflight import require_usable
from ringrift.node.runtime.startup_errors import is_temporary
from ringrift.ops.node_processes import find_node_processes
from ringrift.settings.directory import NodePaths, PathError
from ringrift.settings.schema import NodeSettings
from ringrift.train.base.nvml import GpuReading
from tests.support.blocking import run_inline
from tests.support.node.virtual_clock import VirtualClock


@pytest.mark.parametrize("kernel_tier", [None, "WARNING"])
async def test_failed_statistics_are_unknown(
    tmp_path: Path, monkeypatch, autojump_clock, kernel_tier
) -> None:
    for name in ("virtual_memory", "cpu_times"):
        monkeypatch.setattr(psutil, name, Mock(side_effect=RuntimeError("host_statistics64")))
    monkeypatch.setattr(host, "read_kernel_tier", lambda: kernel_tier)
    monitor = host.HostMonitor(NodeSettings(), tmp_path, VirtualClock(), run_inline)
    with trio.move_on_after(1):
        await monitor.run(LoopReporter(LoopRecord(), VirtualClock(), lambda: None))
    assert (monitor.host.memory_percent, monitor.tier) == (None, kernel_tier)
    assert monitor.host.disk_free_bytes and detect_usable_memory().free_bytes
    assert check_memory().state == "unknown"


def test_unreadable_command_line_is_skipped(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(psutil.Process, "cmdline", Mock(side_effect=SystemError))
    assert not find_node_processes(tmp_path).nodes


@pytest.mark.parametrize("is_unmounted", [True, False])
def test_unmounted_disk_is_temporary_and_a_wrong_file_is_not(tmp_path, is_unmounted) -> None:
    paths = NodePaths(tmp_path)
    paths.blobs.symlink_to(tmp_path / "disk" if is_unmounted else os.devnull)
    with pytest.raises(PathError) as caught:
        require_usable(paths)
    assert is_temporary(caught.value) == is_unmounted
    assert is_temporary(OSError(errno.ESTALE if is_unmounted else errno.EACCES, "")) == is_unmounted


@pytest.mark.parametrize(
    ("name", "process_gb", "is_short"),
    [("GH200", 3, False), ("GH200", 96, True), ("H100", 3, True)],
)
def test_cached_files_are_not_a_gpu_memory_shortage(name, process_gb, is_short) -> None:
    gpu = GpuReading(f"NVIDIA {name}", 0, 96 << 30, 96 << 30, process_bytes=process_gb << 30)
    assert (host.diagnose_host([gpu], 5, 1024) is not None) == is_short


def test_tailscale_sharees_are_skipped_and_peer_relays_are_not_slow() -> None:
    active = {"Online": True, "Active": True}
    peers = {
        "sharee": active | {"TailscaleIPs": ["100.64.0.1"], "ShareeNode": True},
        "member": active | {"TailscaleIPs": ["100.64.0.2"], "PeerRelay": "192.0.2.1:7777:vni:1"},
    }
    status = json.dumps({"BackendState": "Running", "Peer": peers})
    tailnet = parse_tailscale_status(status.encode(), 8775)
    assert [hint.host for hint in tailnet.hints] == ["100.64.0.2"]
    assert tailnet.by_address["100.64.0.2"].is_direct
