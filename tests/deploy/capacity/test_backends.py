"""The backends' requests and parsing. The integration tests run real Slurm and dstack servers."""

import json
import os
import signal
import subprocess
from pathlib import Path

import httpx
import pytest

from ringrift.deploy.capacity.backend import BackendError, Instance, RejectedError, WorkerSpec
from ringrift.deploy.capacity.dstack import DstackBackend
from ringrift.deploy.capacity.pool import DstackSettings, SlurmSettings
from ringrift.deploy.capacity.slurm import SlurmBackend
from ringrift.node.data.evacuation import MIN_UPLOAD_TIME_S
from tests.support.processes import open_process

HOSTILE = "a b'; touch injected; $(touch injected) {x}"
SPEC = WorkerSpec("gpu-1", 3_600, 2.0, "h100", ("export A=1",), {"NOTE": HOSTILE})
TOKEN = "rr1.join-token-secret"
MIDNIGHT = 1_767_225_600  # 2026-01-01


def write_program(path: Path, body: str) -> None:
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o755)


def create_slurm(tmp_path: Path, **settings: str) -> SlurmBackend:
    env = {"PATH": f"{tmp_path}:{os.defpath}", "SQUEUE_PARTITION": "other"}
    return SlurmBackend(SlurmSettings(directory=str(tmp_path / "jobs"), **settings), env)


def test_slurm_token_is_only_in_a_private_file(tmp_path: Path) -> None:
    write_program(tmp_path / "sbatch", '{ echo "$@"; env; cat; } > "$0.log"')
    write_program(tmp_path / "scancel", "")
    slurm, token = create_slurm(tmp_path), tmp_path / "jobs" / "gpu-1.token"
    slurm.launch(SPEC, TOKEN)
    submitted = (tmp_path / "sbatch.log").read_text()
    assert TOKEN not in submitted and "--time=60 " in submitted and "--export=NONE" in submitted
    assert (token.read_text(), token.stat().st_mode & 0o777) == (TOKEN, 0o600)
    slurm.stop("gpu-1")
    assert not token.exists()


def test_slurm_list_is_parsed_and_not_filtered_by_the_environment(tmp_path: Path) -> None:
    lines = (
        "1 PENDING 0:00 gpu-a\n2 SUSPENDED 1-02:03:04 gpu-b\n"
        "3 PREEMPTED 5:06 gpu-c\n4 RUNNING 0:01 other"
    )
    write_program(tmp_path / "squeue", f'[ -n "$SQUEUE_PARTITION" ] || echo "{lines}"')
    listed = [(i.id, i.state, i.billed_s) for i in create_slurm(tmp_path).list("gpu-", ())]
    assert listed == [("1", "queued", 0), ("2", "running", 93_784), ("3", "ended", 306)]


def test_failed_sbatch_may_have_submitted_the_job(tmp_path: Path) -> None:
    write_program(tmp_path / "sbatch", "echo Socket timed out >&2; exit 1")
    with pytest.raises(BackendError, match="Socket timed out") as caught:
        create_slurm(tmp_path).launch(SPEC, TOKEN)
    assert not isinstance(caught.value, RejectedError)


@pytest.mark.parametrize("is_stranded", [False, True])
def test_batch_script_forwards_sigterm_and_keeps_stranded_files(
    tmp_path: Path, is_stranded: bool
) -> None:
    program, scratch = tmp_path / HOSTILE, tmp_path / f"{HOSTILE}.d"
    scratch.mkdir()
    on_stop = 'touch "$6/stranded.json"' if is_stranded else ":"
    write_program(
        program,
        f"""trap '{on_stop}; exit 0' TERM; echo "$A $NOTE$VAST_API_KEY"
        while :; do sleep 0.01; done""",
    )
    script = create_slurm(tmp_path, program=str(program), scratch=str(scratch)).build_script(SPEC)
    env = {"PATH": os.defpath, "SLURM_JOB_ID": "7", "VAST_API_KEY": "key"}
    with open_process(
        ["bash", "-c", script], env=env, cwd=tmp_path, stdout=subprocess.PIPE, text=True
    ) as job:
        started = job.stdout.readline()
        job.send_signal(signal.SIGTERM)
    assert (started, job.returncode) == (f"1 {HOSTILE}\n", 0)
    assert any(scratch.iterdir()) == is_stranded
    assert not (tmp_path / "injected").exists()


@pytest.mark.parametrize("allocated", [{}, {"CUDA_VISIBLE_DEVICES": "2"}])
def test_batch_job_sees_only_the_gpus_that_slurm_allocated(tmp_path: Path, allocated) -> None:
    program = tmp_path / "ringrift"
    write_program(program, 'echo "${CUDA_VISIBLE_DEVICES-all}"')
    script = create_slurm(tmp_path, program=str(program), scratch=str(tmp_path)).build_script(SPEC)
    env = {"PATH": os.defpath, "SLURM_JOB_ID": "7", **allocated}
    output = subprocess.check_output(["bash", "-c", script], env=env, cwd=tmp_path, text=True)
    assert output.strip() == allocated.get("CUDA_VISIBLE_DEVICES", "")


def create_dstack(respond, now: float = MIDNIGHT + 3_600) -> DstackBackend:
    http = httpx.Client(transport=httpx.MockTransport(respond))
    return DstackBackend(DstackSettings(url="http://127.0.0.1:1"), "api-token", http, lambda: now)


def build_run(name: str, status: str, **submission: object) -> dict[str, object]:
    return {
        "id": name,
        "submitted_at": "2026-01-01T00:00:00+00:00",
        "last_processed_at": "2026-01-01T00:00:10+00:00",
        "status": status,
        "run_spec": {"run_name": name},
        "latest_job_submission": submission,
    }


def test_dstack_list_follows_pages_and_prices_ended_runs() -> None:
    machine = {"job_provisioning_data": {"backend": "vastai", "instance_id": "77", "price": 1.5}}
    ended = {
        "gpu-done": build_run("gpu-done", "done", finished_at="2026-01-01T00:30:00Z", **machine),
        "gpu-late": build_run("gpu-late", "done", finished_at="2026-01-01T00:59:00Z", **machine),
        "gpu-none": build_run("gpu-none", "failed", termination_reason="no_capacity"),
    }

    def respond(request: httpx.Request) -> httpx.Response:
        body = json.loads(request.content)
        if "run_name" in body:
            if body["run_name"] in ended:
                return httpx.Response(200, json=ended[body["run_name"]])
            return httpx.Response(
                400, json={"detail": [{"msg": "", "code": "resource_not_exists"}]}
            )
        if body.get("prev_run_id") == "other-99":
            return httpx.Response(200, json=[build_run("gpu-live", "running", **machine)])
        return httpx.Response(200, json=[build_run(f"other-{n}", "running") for n in range(100)])

    assert set(create_dstack(respond).list("gpu-", [*ended, "gpu-lost"])) == {
        Instance("gpu-live", "running", 3_600, 1.5, "vast", "77", "running"),
        Instance("gpu-done", "ended", 1_920, 1.5, "vast", "77", "done"),
        Instance("gpu-late", "stopping", 3_600, 1.5, "vast", "77", "done"),
        Instance("gpu-none", "ended", 0, 0, None, None, "no_capacity"),
    }


@pytest.mark.parametrize(
    ("outcome", "is_rejected"),
    [
        (httpx.Response(400, json={"detail": [{"msg": f"bad {TOKEN} api-token"}]}), True),
        (httpx.ConnectError("refused"), True),
        (httpx.ReadTimeout("timed out"), False),
        (httpx.Response(504, text="<html>"), False),
        (httpx.Response(408, text="a proxy's timeout"), False),
    ],
)
def test_dstack_launch_is_rejected_only_if_it_cannot_have_started(outcome, is_rejected) -> None:
    def respond(request: httpx.Request) -> httpx.Response:
        if "secrets" in request.url.path:
            return httpx.Response(200)
        assert TOKEN.encode() not in request.content
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    with pytest.raises(BackendError) as caught:
        create_dstack(respond).launch(SPEC, TOKEN)
    assert isinstance(caught.value, RejectedError) == is_rejected
    assert TOKEN not in str(caught.value) and "api-token" not in str(caught.value)


def test_dstack_worker_uploads_before_it_is_killed() -> None:
    requests = []
    create_dstack(lambda request: requests.append(request) or httpx.Response(200)).validate(SPEC)
    env = json.loads(requests[0].content)["run_spec"]["configuration"]["env"]
    assert float(env["RINGRIFT_WORKER_STOP_GRACE_S"]) + MIN_UPLOAD_TIME_S < 10
