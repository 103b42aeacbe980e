"""The parts of the status and work views that come from other nodes' reports."""

import dataclasses

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.node.api.node_settings import list_changed_settings
from ringrift.node.api.work_views import MAX_WORK_SHOWN, MIN_PENDING_SHOWN
from ringrift.node.health.observed import Observation
from ringrift.node.health.reports import ReceivedReport, build_job_reports
from ringrift.settings import schema as s
from ringrift.wire.job import EXPORT_UNIT
from ringrift.wire.reports import BackupReport, NodeReport
from ringrift.wire.views import (
    Advice,
    BackupAgeView,
    CircuitView,
    FixStep,
    GpuView,
    LoopView,
    ProgressView,
)
from tests.support.cluster.state.cluster import Ledger, join_command, sha, training
from tests.support.node.api.views import make_observation, make_status

LOSSES = ProgressView(5, 10, "rows", 2.0, 0.5, {"policy_loss": 2.5})


def create_cluster() -> Ledger:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("gpu"))
    ledger.do(join_command("other"))
    ledger.register(1)
    return ledger


def receive(progress: dict | None = None, **fields: object) -> ReceivedReport:
    jobs = build_job_reports(progress or {})
    report = NodeReport(1, 0, jobs=jobs, **fields)
    return ReceivedReport(report, {(job.item, job.claim): job for job in jobs}, age_s=1.0)


def observe(**reports: ReceivedReport) -> Observation:
    reports = {"n": receive(), **reports}
    return dataclasses.replace(make_observation(), reports=reports, linked=frozenset(reports))


def test_progress_is_shown_only_from_holder_of_current_claim() -> None:
    ledger = create_cluster()
    item = ledger.add(training((sha(1),)))
    claim = ledger.claim(node="gpu").claim
    report = receive({(item, claim): LOSSES})

    def get_progress(observed: Observation) -> ProgressView | None:
        return make_status(ledger, observed).work[0].progress

    assert get_progress(observe(gpu=report)) == replace(LOSSES, age_s=1.5)
    assert get_progress(observe(other=report)) is None
    assert get_progress(observe(gpu=dataclasses.replace(report, is_stale=True))) is None
    down = dataclasses.replace(observe(gpu=report), unreachable=frozenset({"gpu"}))
    assert get_progress(down) is None
    ledger.do(c.ReturnWork(item=item, claim=claim, reason="preempted"))
    ledger.claim(node="gpu")
    assert get_progress(observe(gpu=report)) is None


def test_stages_use_remote_progress() -> None:
    ledger = create_cluster()
    key = ledger.add(training((sha(1),))), ledger.claim(node="gpu").claim
    for unit, running in ((EXPORT_UNIT, "NPZ_EXPORT"), ("rows", "TRAINING")):
        observed = observe(gpu=receive({key: replace(LOSSES, unit=unit)}))
        [stage] = [it for it in make_status(ledger, observed).stages if it.state == "running"]
        assert stage.name == running
    assert stage.figures["rate"] == LOSSES.rate


def test_node_view_has_reported_gpus_breakers_and_loops() -> None:
    gpus = (GpuView("A100", 50.0, 1, 2, ("training hex8_2p",)), GpuView("H100", None, 1, 2))
    advice = Advice("kind", "what", (FixStep("Run this", shell="untrusted command"),))
    report = receive(
        gpus=gpus,
        circuits=(CircuitView("training", "open", 3, 10.0, 0.5, "crashed"),),
        failing_loops=(LoopView("backup", "running", False, "full", 1, 1, 1, 0, 0, advice=advice),),
        certificate_expires_s=101.0,
    )
    _, node, silent = make_status(create_cluster(), observe(gpu=report)).nodes
    assert node.cards == gpus and node.certificate_expires_s == 100
    assert node.circuits == (CircuitView("training", "open", 3, 11.0, 0.0, "crashed"),)
    assert [(loop.reason, loop.advice) for loop in node.failing_loops] == [("full", None)]
    assert silent.circuits is silent.failing_loops is silent.clock_offset_s is None


def test_backup_of_unreachable_node_keeps_aging() -> None:
    ledger = create_cluster()
    assert make_status(ledger, observe()).backups is None
    assert make_status(ledger, observe(gpu=receive(), other=receive())).backups == ()
    stale = dataclasses.replace(receive(backup=BackupReport(5.0, 600.0)), age_s=90.0, is_stale=True)
    assert make_status(ledger, observe(gpu=stale)).backups == (BackupAgeView("gpu", 95.0, 600.0),)


async def test_status_keeps_important_items() -> None:
    ledger = create_cluster()
    failed = ledger.add(attempts=1)
    ledger.do(c.FailWork(item=failed, claim=ledger.claim(node="other").claim, reason="crashed"))
    for claimed in (75, 75, 0):
        for _ in range(75):
            ledger.add()
        if claimed:
            ledger.claim(claimed, "gpu")
    trained = ledger.add(training((sha(1),)), priority=100)
    ledger.claim(node="gpu")

    work = make_status(ledger, observe()).work
    assert len(work) == MAX_WORK_SHOWN
    assert [(item.id, item.last_node) for item in work[:2]] == [(trained, "gpu"), (failed, "other")]
    assert sum(item.state == "pending" for item in work) == MIN_PENDING_SHOWN


def test_node_settings_hide_text_that_may_be_secret() -> None:
    settings = s.Settings(
        profile="test",
        worker=s.WorkerSettings(slots=3, kinds=(), command=("run", "--password=hunter2")),
        peers=s.PeersSettings(proxy="http://user:hunter2@proxy:1", inbound=False),
        pipeline=s.PipelineSettings(games_per_shard=1),
    )
    assert list_changed_settings(settings) == {
        "worker.slots": "3",
        "worker.kinds": "(none)",
        "worker.command": "(set)",
        "peers.inbound": "false",
        "peers.proxy": "(set)",
    }
