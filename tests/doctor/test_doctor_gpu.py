"""`ringrift doctor gpu`: its stages, their failures, and its estimate of what a GPU adds."""

import json
import sys
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from ringrift.doctor import gpu, runner
from ringrift.doctor.check import Check, Installation, ok
from ringrift.doctor.context import Context
from ringrift.doctor.gpu_worth import GpuSupply, describe_worth
from ringrift.node.worker import gpu_diagnosis, inference_server
from ringrift.node.worker.check_job import run_stages
from ringrift.ops.doctor_progress import DoctorProgress
from ringrift.settings import hardware
from ringrift.wire.check import StageResult
from ringrift.wire.job import CheckWorkload, SelfplayJob
from tests.support.cli import ringrift
from tests.support.simulated_gpu import build_environment
from tests.support.waiting import DEADLINE_S

WORKLOAD = CheckWorkload(SelfplayJob("hex8_2p", "0" * 32, 1, "out"), "v3")
CPU = StageResult("cpu_selfplay", position_s=400e-6, positions_per_game=355)
CLIENT = StageResult("gpu_selfplay", position_s=200e-6)
SERVER = StageResult("server_speed", position_s=5e-6)
STAGES = [
    "inference",
    "training",
    "bfloat16",
    "graphs",
    "speed",
    "hex_speed",
    "precision",
    "graph_memory",
    "sharing",
    "cpu_selfplay",
    "server",
    "server_speed",
    "gpu_selfplay",
]
SCRIPT = """
import json, os, socket, sys, zlib
faults = json.loads(sys.argv[1])
times = {"cpu_selfplay": 400e-6, "gpu_selfplay": 200e-6, "server_speed": 5e-6}
gpu = os.environ["CUDA_VISIBLE_DEVICES"]
for stage in json.loads(input())["stages"]:
    fault = faults.get(stage) or faults.get(f"{stage} {gpu}")
    if fault == "crash": sys.exit("illegal memory access")
    if fault == "server":
        with socket.socket(socket.AF_UNIX) as link:
            link.connect(f"../gpu-{zlib.crc32(gpu.encode()):08x}.sock")
            link.recv(1)
    result = {"position_s": times.get(stage), "positions_per_game": 360}
    if fault: result = {"error": "wrong result", "cause": "wrong_answer"}
    print(json.dumps({"line": "stage", "stage": stage, **result}), flush=True)
    if fault: break
print(json.dumps({"line": "finished", "result": None}))
"""


@pytest.fixture
def diagnose(monkeypatch, tmp_path):
    """Run the check on 11 cores with scripted job processes. Return its finding and its lines."""

    def run(faults, gpus="0", **checks):
        command = (sys.executable, "-IS", "-c", SCRIPT, json.dumps(faults))
        server = (sys.executable, "-IS", "-c", "raise SystemExit('cuBLAS failed')")
        monkeypatch.setattr(gpu_diagnosis, "SPAWN_COMMAND", command)
        monkeypatch.setattr(gpu_diagnosis, "_SERVER_EXIT_TIMEOUT_S", 0.2)
        monkeypatch.setattr(inference_server, "COMMAND", server)
        monkeypatch.setattr(hardware, "detect_gpus", lambda: ("GPU",))
        monkeypatch.setattr(gpu, "detect_usable_cores", lambda: 11)
        monkeypatch.setenv("CUDA_VISIBLE_DEVICES", gpus)
        lines = []
        context = Context(Installation("h100", tmp_path, 0), lines.append)
        context.checks |= {name: lambda it=it: it(lines) for name, it in checks.items()}
        return gpu.check_self_test(context), lines

    return run


def list_stages(lines):
    return [line[len("  GPU 0  ") :].split()[0] for line in lines]


@pytest.mark.parametrize(
    ("cores", "gpus", "rate"),
    [(11, 1, 50_000), (64, 1, 200_000), (64, 2, 310_000), (1, 1, 2_500)],
)
def test_selfplay_is_limited_by_the_cores_or_the_gpus(cores, gpus, rate):
    assert GpuSupply(200e-6, [5e-6] * gpus).estimate_rate(cores) == pytest.approx(rate)


def test_estimate_compares_games_with_and_without_the_gpu():
    without, with_gpu, busy, rent = describe_worth(WORKLOAD, CPU, [[SERVER, CLIENT]], 13)
    assert without.endswith(" 330,000") and with_gpu.endswith(" 610,000")
    assert "30% busy" in busy and "41 cores" in busy
    assert "11 extra cores" in rent


def test_gpu_that_is_slower_than_the_cores_adds_no_games():
    slow = StageResult("server_speed", position_s=1e-3)
    *_, busy, rent = describe_worth(WORKLOAD, CPU, [[slow, CLIENT]], 21)
    assert busy.endswith("100% busy") and "no extra games" in rent


@pytest.mark.parametrize(
    ("usable", "missing"),
    [([[SERVER]], "gpu_selfplay"), ([[SERVER, CLIENT], []], "server_speed")],
)
def test_missing_measurement_makes_the_estimate_unknown(usable, missing):
    _, with_gpu = describe_worth(WORKLOAD, CPU, usable, 21)
    assert "unknown" in with_gpu and missing in with_gpu


@pytest.mark.extended
@pytest.mark.parametrize("stage", ["inference", "speed", *STAGES[-4:]])
def test_every_stage_runs_after_one_crashes(diagnose, stage):
    finding, lines = diagnose({stage: "crash"})
    assert list_stages(lines) == STAGES
    assert list_stages(line for line in lines if "illegal memory access" in line) == [stage]
    assert finding.state == ("failed" if stage == "inference" else "warning")
    assert "illegal memory access" in finding.cause and finding.fix
    has_share = any("25% busy" in note for note in finding.notes)
    assert has_share == (stage in ("speed", "cpu_selfplay", "server"))


@pytest.mark.extended
def test_gpu_that_cannot_compute_is_not_tested_further(diagnose):
    finding, lines = diagnose({"inference": "crash", "training": "crash"})
    assert list_stages(lines) == ["inference", "training", "cpu_selfplay"]
    assert finding.state == "failed" and len(finding.notes) == 1


@pytest.mark.extended
@pytest.mark.parametrize(("policy", "state"), [("quarantine", "failed"), ("warn", "warning")])
def test_wrong_answer_of_the_server_fails_the_gpu(diagnose, monkeypatch, policy, state):
    monkeypatch.setenv("RINGRIFT_WORKER_WRONG_ANSWERS", policy)
    assert diagnose({"server": "mismatch"})[0].state == state


@pytest.mark.extended
def test_crashed_server_reports_its_own_reason(diagnose):
    finding, lines = diagnose({"server": "server"})
    assert list_stages(lines) == STAGES
    assert finding.state == "warning" and "cuBLAS failed" in finding.cause


@pytest.mark.extended
@pytest.mark.parametrize(("faults", "clients"), [({}, 1), ({"gpu_selfplay a": "crash"}, 2)])
def test_client_is_measured_once_and_every_server_is(diagnose, faults, clients):
    finding, lines = diagnose(faults, "a,b")
    stages = list_stages(lines)
    assert (stages.count("server_speed"), stages.count("gpu_selfplay")) == (2, clients)
    assert "multi_gpu" in stages
    assert any("11% busy" in note for note in finding.notes)


@pytest.mark.extended
def test_measurements_wait_for_the_answers_check(diagnose):
    _, lines = diagnose({}, answers=lambda lines: lines.append("answers"))
    assert lines[0] == "answers"


@pytest.mark.extended
async def test_stage_is_reported_while_its_process_still_runs(tmp_path):
    program = 'print(\'{"line": "stage", "stage": "inference"}\', flush=True); input(); input()'
    command = (sys.executable, "-IS", "-c", program)
    seen = []
    with trio.fail_after(DEADLINE_S), trio.CancelScope() as scope:

        def on_result(result):
            seen.append(result.stage)
            scope.cancel()

        await run_stages(command, ["inference", "training"], tmp_path, "0", on_result)
    assert seen == ["inference"]


@pytest.mark.parametrize("prints_results", [True, False])
def test_stage_is_printed_while_its_check_runs_but_never_into_json(monkeypatch, prints_results):
    monkeypatch.setattr(runner, "PROGRESS_INTERVAL_S", 0.01)
    is_printed = threading.Event()
    reporter = Mock(**{"info" if prints_results else "note": lambda _: is_printed.set()})
    progress = DoctorProgress(reporter, bool, prints_results=prints_results)

    def check():
        progress.add_stage("inference passed")
        return ok(str(is_printed.wait(DEADLINE_S)))

    [result] = runner.run_checks([Check("gpu", "", "", check)], progress)
    assert result.value == "True"
    assert prints_results or not reporter.info.called


@pytest.mark.extended
def test_command_measures_selfplay_on_the_simulated_gpu(monkeypatch, tmp_path: Path):
    variables = build_environment() | {
        "CUDA_VISIBLE_DEVICES": "0",
        # The CPU computes all of the simulated GPU's work, including the padding of its graphs.
        "RINGRIFT_GPU_GRAPHS": "false",
        "RINGRIFT_PIPELINE_GPU_NETWORK": "tiny",
        "RINGRIFT_PIPELINE_CONFIGS": "square8_2p",
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(gpu_diagnosis, "SMALL_BOARD_GAMES", 4)
    done = ringrift("doctor", "gpu", "--profile", "h100", "--data", tmp_path)
    assert done.returncode == 0 and "1 check: 1 ok" in done.stdout, done
    lines = done.stdout.splitlines()
    expected = [stage for stage in STAGES if "graph" not in stage]
    assert list_stages(lines[: len(expected)]) == expected
    without, with_gpu = (line for line in lines if "square8_2p games per hour" in line)
    assert all(int(line.split()[-1].replace(",", "")) > 0 for line in (without, with_gpu))
    assert "(tiny)" in with_gpu and "% busy" in done.stdout
