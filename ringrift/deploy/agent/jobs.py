"""Run a small real job of each kind, with the release and the variables of the host's service.

The jobs use the line protocol in `wire/job.py`, so any release can be checked. Queued work would
not do: a training job can take hours, and a paused or new cluster has none.
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import subprocess
import tempfile
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any

from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.service import parse_env_file
from ringrift.deploy.agent.system import AgentError, read_json, read_text, run

JOB_TIMEOUT_S = 900
"""Long enough to compile the kernels on a busy host."""
CONFIG = "hex8_2p"
GAMES = 8
GPU_VARIABLE = "CUDA_VISIBLE_DEVICES"
BUSY_GPU_CODES = ("gpu_unavailable", "gpu_out_of_memory")
_SETTINGS_SCRIPT = """
import json, os, sys
from ringrift.node.runtime.profile import load_settings
print(json.dumps(load_settings(sys.argv[1], os.environ).worker.command))
"""


def check_jobs(layout: Layout, kinds: list[str]) -> list[str]:
    """Complete a job of each kind, and of the kinds that produce its inputs.

    Returns:
        Warnings.

    Raises:
        AgentError: A job failed, or returned no useful result.
    """
    shutil.rmtree(layout.canary, ignore_errors=True)
    layout.canary.mkdir()
    try:
        runner = _JobRunner(layout)
        shards = _play_games(runner)
        if "training" in kinds or "evaluation" in kinds:
            model = _train_model(runner, shards)
            if "evaluation" in kinds:
                _evaluate_model(runner, model)
        return runner.warnings
    finally:
        shutil.rmtree(layout.canary, ignore_errors=True)


class _JobRunner:
    def __init__(self, layout: Layout) -> None:
        self.directory = layout.canary
        self.warnings: list[str] = []
        self._env = parse_env_file(read_text(layout.env_file) or "")
        if GPU_VARIABLE in self._env:  # Several GPUs would start a process group for training.
            self._env[GPU_VARIABLE] = self._env[GPU_VARIABLE].partition(",")[0]
        python = str(layout.current.resolve() / "bin" / "python")
        profile = read_json(layout.applied)["profile"] or layout.read_last_profile()
        query = [python, "-P", "-c", _SETTINGS_SCRIPT, profile]
        custom = json.loads(run("Reading the settings", query, env=self._env).splitlines()[-1])
        self._command: list[str] = custom or [python, "-P", "-m", "ringrift.train.job"]

    def complete(self, kind: str, **fields: object) -> list[dict[str, Any]]:
        """Run a job, and return its output lines. The last line holds the result."""
        spec = {"kind": kind, "config": CONFIG, "run_id": secrets.token_hex(16), **fields}
        lines = self._run(spec)
        # The node's own jobs may fill the GPU or hold it exclusively. `check_gpus` has tested it.
        if lines[-1].get("code") in BUSY_GPU_CODES:
            self.warnings.append(f"the test jobs used the CPU: {lines[-1]['reason']}")
            self._env[GPU_VARIABLE] = ""
            lines = self._run(spec)
        if lines[-1]["line"] == "failed":
            raise AgentError(f"a test job failed: {lines[-1]['reason']}")
        if lines[-1].get("partial") or not lines[-1].get("result"):
            raise AgentError(f"a test job failed: {kind} stopped without a complete result")
        return lines

    def _run(self, spec: dict[str, object]) -> list[dict[str, Any]]:
        with tempfile.TemporaryFile() as errors:
            output, code = self._communicate(json.dumps(spec), errors.fileno())
            errors.seek(0)
            last_error = errors.read().decode(errors="replace").strip().rpartition("\n")[2]
        try:
            lines = [json.loads(line) for line in output.splitlines() if line.strip()]
            lines = [line for line in lines if line["line"] != "heartbeat"]
        except (ValueError, KeyError, TypeError):
            raise AgentError(f"a test job failed: {spec['kind']} printed invalid output") from None
        ending = lines[-1]["line"] if lines else None
        if ending != "failed" and (ending != "finished" or code != 0):
            raise AgentError(
                f"a test job failed: {spec['kind']} exited with code {code}. {last_error}".strip()
            )
        return lines

    def _communicate(self, spec: str, errors: int) -> tuple[bytes, int]:
        """Return the job's output and exit code. Its input stays open, or else it would stop."""
        with subprocess.Popen(
            self._command,
            cwd=self.directory,
            env={**os.environ, **self._env},
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=errors,
        ) as process:
            assert process.stdin is not None and process.stdout is not None
            timer = threading.Timer(JOB_TIMEOUT_S, process.kill)
            timer.start()
            try:
                with suppress(BrokenPipeError):
                    process.stdin.write(f"{spec}\n".encode())
                result = process.stdout.read(), process.wait()
                if timer.finished.is_set():
                    raise AgentError(f"a test job did not finish within {JOB_TIMEOUT_S} s")
                return result
            finally:
                timer.cancel()


def _play_games(runner: _JobRunner) -> list[dict[str, Any]]:
    lines = runner.complete(
        "selfplay",
        out_dir=_create_directory(runner.directory / "games"),
        games=GAMES,
        parallel_games=GAMES,
        games_per_shard=GAMES,
        full_simulations=4,
        full_considered=4,
        cheap_simulations=2,
        cheap_considered=2,
    )
    shards = [line for line in lines if line["line"] == "shard"]
    if sum(shard["games"] for shard in shards) < GAMES:
        raise AgentError(f"a test job failed: selfplay wrote fewer than {GAMES} games")
    return shards


def _train_model(runner: _JobRunner, shards: list[dict[str, Any]]) -> dict[str, str]:
    result = runner.complete(
        "training",
        out_dir=_create_directory(runner.directory / "model"),
        shards=[_refer_to(shard) for shard in shards],
        new_rows=sum(shard["full_rows"] for shard in shards),
        max_reuse=1.0,
    )[-1]["result"]
    if not result["parameters_changed"]:
        raise AgentError("a test job failed: training changed no parameters")
    return _refer_to(result)


def _evaluate_model(runner: _JobRunner, model: dict[str, str]) -> None:
    lines = runner.complete(
        "evaluation", candidate=model, opponent="heuristic-1", openings=2, simulations=2
    )
    if not lines[-1]["result"]["blocks"]:
        raise AgentError("a test job failed: evaluation played no games")


def _refer_to(file: dict[str, Any]) -> dict[str, str]:
    return {"sha256": file["sha256"], "path": file["path"]}


def _create_directory(path: Path) -> str:
    path.mkdir()
    return str(path)
