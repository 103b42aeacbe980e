"""Test the samples in /metrics."""

from msgspec.structs import replace
from prometheus_client import generate_latest

from ringrift.node.api.metrics import StatusCollector
from ringrift.wire.job import EXPORT_UNIT, GAMES_UNIT, SAMPLES_UNIT
from ringrift.wire.views import (
    BackupAgeView,
    GpuView,
    ModelsView,
    ModelView,
    ProblemView,
    ProgressView,
    RatingView,
    StatusView,
    TrainingView,
    WorkView,
)
from tests.support.node.health.monitor import Monitor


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


def export(status: StatusView, models: ModelsView | None = None) -> dict[str, float]:
    lines = generate_latest(StatusCollector(status, models)).decode().splitlines()
    samples = [line.rsplit(" ", 1) for line in lines if not line.startswith("#")]
    assert len(dict(samples)) == len(samples), "duplicate series"
    return {series: float(value) for series, value in samples}


def make_job(kind: str, unit: str, rate: float, **figures: float) -> WorkView:
    progress = ProgressView(done=1, total=4, unit=unit, rate=rate, age_s=0.0, figures=figures)
    return WorkView(
        id=1, kind=kind, config="hex8_2p", state="claimed", priority=0, attempts=1, max_attempts=3,
        node="x", claim=1, summary="", error=None, age_s=1.0, progress=progress,
    )  # fmt: skip


def test_remote_nodes_are_exported_and_unknown_values_are_omitted() -> None:
    status = Monitor().run()
    template = replace(status.nodes[0], cpu_percent=None, certificate_expires_s=None, cards=())
    gpus = (GpuView("H100", 90.0, 5, 80),)
    nodes = (
        replace(template, id="up", alive=True, cpu_percent=50.0, cards=gpus),
        replace(template, id="down", alive=False, certificate_expires_s=60.0),
        replace(template, id="restarting", alive=None),
    )
    backups = (BackupAgeView("up", 5.0, 600.0), BackupAgeView("down", None, 600.0))
    samples = export(
        replace(
            status,
            nodes=nodes,
            voters=("up", "down", "restarting"),
            voters_alive=1,
            backups=backups,
        )
    )
    expected = {
        'ringrift_node_up{node="up"}': 1,
        'ringrift_node_up{node="down"}': 0,
        'ringrift_node_up{node="restarting"}': None,
        'ringrift_node_cpu_usage_ratio{node="up"}': 0.5,
        'ringrift_node_cpu_usage_ratio{node="down"}': None,
        'ringrift_node_gpu_usage_ratio{gpu="0",node="up"}': 0.9,
        'ringrift_node_certificate_expiry_seconds{node="down"}': 60,
        'ringrift_backup_age_seconds{node="up"}': 5,
        'ringrift_backup_age_seconds{node="down"}': None,
        'ringrift_backup_interval_seconds{node="down"}': 600,
        "ringrift_voters": 3,
        "ringrift_voters_alive": 1,
        "ringrift_election_duration_seconds": None,
    }
    assert {series: samples.get(series) for series in expected} == expected


def test_running_jobs_export_speed_and_known_losses() -> None:
    jobs = (
        make_job("training", SAMPLES_UNIT, 700.0, policy_loss=2.5, invented_loss=1.0),
        make_job("training", EXPORT_UNIT, 9.0),
        make_job("evaluation", GAMES_UNIT, 1.0),
        make_job("evaluation", GAMES_UNIT, 2.0),
    )
    status = replace(Monitor().run(), work=jobs, work_counts={"claimed": 4})
    samples = export(status)
    assert {series: value for series, value in samples.items() if "_training_" in series} == {
        'ringrift_training_loss{config="hex8_2p",head="policy"}': 2.5,
        'ringrift_training_progress_ratio{config="hex8_2p"}': 0.25,
        'ringrift_training_samples_per_second{config="hex8_2p"}': 700,
    }
    evaluation = 'ringrift_evaluation_games_per_second{config="hex8_2p"}'
    assert samples[evaluation] == 3
    assert evaluation not in export(replace(status, work_counts={"claimed": 500}))
    listed = (*jobs, make_job("selfplay", GAMES_UNIT, 5.0))
    assert export(replace(status, work=listed, work_counts={"claimed": 500}))[evaluation] == 3


def test_losses_come_from_the_newest_trained_model() -> None:
    def make_model(policy_loss: float | None) -> ModelView:
        training = policy_loss and TrainingView(1, 1, 1, 1.0, policy_loss, 0.5, 2.25, None, 1.0)
        rating = RatingView(None, None, 0)
        return ModelView("a", "hex8_2p", 1, None, "candidate", 0, 0.0, rating, (), None, training)

    models = ModelsView(0.0, "random", 0.0, tuple(map(make_model, (3.0, 2.0, None))), {})
    samples = export(Monitor().run(), models)
    assert {series: value for series, value in samples.items() if "model_loss" in series} == {
        'ringrift_model_loss{config="hex8_2p",head="policy",split="training"}': 2,
        'ringrift_model_loss{config="hex8_2p",head="value",split="training"}': 0.5,
        'ringrift_model_loss{config="hex8_2p",head="policy",split="validation"}': 2.25,
    }
