"""Test the GPU and problem metrics in /metrics."""

from msgspec.structs import replace
from prometheus_client import generate_latest

from ringrift.node.api.metrics import StatusCollector
from ringrift.wire.views import GpuView, ProblemView
from tests.node.health.monitor import Monitor


def test_memory_is_exported_for_each_gpu() -> None:
    status = Monitor().run()
    gpus = (GpuView("H100", 90.0, 5, 80), GpuView("H100 MIG 1g", None, None, None))
    here = replace(status.nodes[0], id=status.node_id, cards=gpus)
    text = generate_latest(StatusCollector(replace(status, nodes=(here,)))).decode()
    lines = [line for line in text.splitlines() if line.startswith("ringrift_gpu_memory")]
    assert lines == ['ringrift_gpu_memory_used_bytes{gpu="0"} 5.0']


def export_problems(*found: ProblemView) -> set[str]:
    text = generate_latest(StatusCollector(replace(Monitor().run(), problems=found)))
    return {line for line in text.decode().splitlines() if line.startswith("ringrift_problems{")}


def test_problems_are_counted_by_severity_and_kind() -> None:
    down = ProblemView(kind="node_away", severity="warning", what="a is down", because="")
    full = ProblemView(kind="disk_full", severity="problem", what="the disk is full", because="")
    assert export_problems(down, replace(down, what="b is down"), full) == {
        'ringrift_problems{kind="node_away",severity="warning"} 2.0',
        'ringrift_problems{kind="disk_full",severity="problem"} 1.0',
    }


def test_healthy_cluster_exports_zero_problems() -> None:
    assert export_problems() == {
        'ringrift_problems{kind="",severity="problem"} 0.0',
        'ringrift_problems{kind="",severity="warning"} 0.0',
    }
