"""What /metrics counts of what is wrong."""

from cluster_support import Ledger
from msgspec.structs import replace
from prometheus_client import generate_latest

from ringrift.node.api.metrics import StatusCollector
from ringrift.wire.views import GpuView, ProblemView
from tests.node.api.test_views import page


def test_the_memory_of_each_card_is_told() -> None:
    status = page(Ledger.bootstrap())
    cards = (GpuView("H100", 90.0, 5, 80), GpuView("H100 MIG 1g", None, None, None))
    here = replace(status.nodes[0], cards=cards)
    text = generate_latest(StatusCollector(replace(status, nodes=(here,)))).decode()
    lines = [line for line in text.splitlines() if line.startswith("ringrift_gpu_memory")]
    assert lines == ['ringrift_gpu_memory_used_bytes{gpu="0"} 5.0']


def samples(*found: ProblemView) -> set[str]:
    text = generate_latest(StatusCollector(replace(page(Ledger.bootstrap()), problems=found)))
    return {line for line in text.decode().splitlines() if line.startswith("ringrift_problems{")}


def test_problems_are_counted_by_severity_and_kind() -> None:
    away = ProblemView(kind="node_away", severity="warning", what="a is away", because="")
    full = ProblemView(kind="disk_full", severity="problem", what="the disk is full", because="")
    assert samples(away, replace(away, what="b is away"), full) == {
        'ringrift_problems{kind="node_away",severity="warning"} 2.0',
        'ringrift_problems{kind="disk_full",severity="problem"} 1.0',
    }


def test_a_cluster_that_is_well_counts_none() -> None:
    assert samples() == {
        'ringrift_problems{kind="",severity="problem"} 0.0',
        'ringrift_problems{kind="",severity="warning"} 0.0',
    }
