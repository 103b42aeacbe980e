"""The GPU self-test's driver and fallbacks, with a scripted test process."""

import sys
from unittest.mock import Mock

import pytest
import trio

from ringrift.doctor.gpu import check_shared_memory, describe_report
from ringrift.node.runtime.gpu_features import summarize_results
from ringrift.node.worker import check_job, gpu_check
from ringrift.node.worker.devices import GpuAllocator
from ringrift.node.worker.gpu_check import check_gpus
from ringrift.node.worker.gpu_monitor import RETEST_INTERVAL_S, GpuMonitor, describe_gpu_faults
from ringrift.settings.schema import GpuSettings
from ringrift.wire.check import StageResult
from ringrift.wire.job import TrainingJob
from tests.support.node.virtual_clock import VirtualClock

SCRIPT = """
import json, os, sys, time
faulty_gpu, faulty_stage, how = sys.argv[1:]
for stage in json.loads(input())["stages"]:
    error = ""
    if (os.environ["CUDA_VISIBLE_DEVICES"], stage) == (faulty_gpu, faulty_stage):
        if how == "hang": time.sleep(600)
        if how == "crash": sys.exit("illegal memory access")
        error = "wrong result"
    elif stage == faulty_stage == "multi_gpu":
        time.sleep(600)
    flops = 5e13 if stage == "speed" else None
    cause = "wrong_answer" if error else "crash"
    result = {"stage": stage, "error": error, "flops": flops, "cause": cause}
    print(json.dumps({"line": "stage", **result}), flush=True)
    if error: break
print(json.dumps({"line": "finished", "result": None}))
"""
JOB = TrainingJob("hex8_2p", "7" * 32, "out", (), new_rows=1)


async def run_self_test(stage="none", how="", **settings):
    devices = GpuAllocator(("a", "b"), settings=GpuSettings(**settings))
    assert devices.awaits_self_test
    command = (sys.executable, "-IS", "-c", SCRIPT, "b", stage, how)
    report = await check_gpus(devices.available, devices.disabled_features, command)
    devices.apply_self_test(report)
    assert not devices.awaits_self_test
    return devices, describe_report(devices.names, report)


async def test_healthy_gpus_keep_all_features_and_report_their_speed():
    devices, finding = await run_self_test()
    assert (devices.disabled_features, devices.gflops, finding.state) == ((), 50_000, "ok")
    assert describe_gpu_faults(devices) is None
    with devices.allocate(JOB, 8) as gpus:
        assert gpus == "a,b"


@pytest.mark.extended
@pytest.mark.parametrize("how", ["mismatch", "crash"])
@pytest.mark.parametrize("feature", ["graphs", "bfloat16", "multi_gpu"])
async def test_failed_feature_is_disabled_and_reported(feature, how):
    devices, finding = await run_self_test(feature, how)
    problem = describe_gpu_faults(devices)
    assert (devices.disabled_features, devices.available) == ((feature,), ("a", "b"))
    assert (problem.kind, finding.state, devices.gflops) == ("gpu_fallback", "warning", 50_000)
    assert ("illegal memory access" if how == "crash" else "wrong result") in problem.because
    with devices.allocate(JOB, 8) as gpus:
        assert gpus == ("a" if feature == "multi_gpu" else "a,b")


@pytest.mark.extended
async def test_hung_stage_fails_and_the_rest_still_run(monkeypatch):
    monkeypatch.setattr(check_job, "STAGE_TIMEOUT_S", 2.0)
    devices, _ = await run_self_test("bfloat16", "hang")
    assert list(devices.fallbacks) == ["bfloat16"]


@pytest.mark.parametrize("stage", ["inference", "training"])
async def test_gpu_with_wrong_results_is_not_used(stage):
    devices, finding = await run_self_test(stage, "mismatch")
    assert (devices.available, devices.disabled_features, finding.state) == (("a",), (), "failed")
    assert describe_gpu_faults(devices).kind == "gpu_self_test_failed"


async def test_feature_that_a_setting_disables_is_not_a_problem():
    devices, _ = await run_self_test("graphs", "crash", graphs=False)
    assert devices.disabled_features == ("graphs",)
    assert describe_gpu_faults(devices) is None


@pytest.mark.extended
@pytest.mark.parametrize("stage", ["precision", "graph_memory", "sharing"])
async def test_diagnostic_stage_runs_only_in_doctor_and_disables_nothing(stage):
    assert (await run_self_test(stage, "mismatch"))[1].state == "ok"
    command = (sys.executable, "-IS", "-c", SCRIPT, "b", stage, "mismatch")
    report = await check_gpus(["b"], (), command, diagnose=True)
    finding = describe_report(["b"], report)
    assert (finding.state, finding.cause) == ("warning", f"{stage}: wrong result")
    assert not report.unusable and not report.fallbacks


@pytest.mark.parametrize(
    ("gpus", "free_bytes", "state"),
    [("0", 64 << 20, "not applicable"), ("01", 64 << 20, "warning"), ("01", 1 << 30, "ok")],
)
def test_small_shared_memory_is_reported_only_with_several_gpus(gpus, free_bytes, state):
    assert check_shared_memory(lambda: gpus, lambda _: free_bytes).state == state


def test_doctor_prints_the_hex_convolution_timings():
    timed = StageResult("hex_speed", seconds={"rows": 2e-6, "grid": 3.5e-6})
    finding = describe_report(["a"], summarize_results({"a": [timed]}))
    assert finding.state == "ok" and "rows 2.0 µs, grid 3.5 µs" in finding.value


@pytest.mark.parametrize(("how", "state"), [("mismatch", "warning"), ("crash", "failed")])
async def test_operator_can_accept_a_mismatch_but_not_a_crash(how, state):
    command = (sys.executable, "-IS", "-c", SCRIPT, "b", "inference", how)
    report = await check_gpus(["b"], (), command, accepts_mismatch=True)
    assert describe_report(["b"], report).state == state
    assert ("b" in report.flops) == (how == "mismatch")


@pytest.mark.parametrize("stage", ["inference", "graphs"])
async def test_full_gpu_is_tested_again_but_a_wrong_one_is_not(stage, monkeypatch, autojump_clock):
    causes = {("a", "training"): "wrong_answer", ("b", stage): "gpu_busy"}

    async def run_stages(_command, stages, _folder, gpu, _on_result):
        cause = causes.pop((gpu, stages[0]), "")
        return [StageResult(stages[0], cause, cause=cause or "crash")]

    monkeypatch.setattr(gpu_check, "run_stages", run_stages)
    devices = GpuAllocator(("a", "b"), settings=GpuSettings())
    with trio.move_on_after(2 * RETEST_INTERVAL_S):
        await GpuMonitor(devices, VirtualClock()).run(Mock())
    assert (devices.available, devices.disabled_features) == (("b",), ())
