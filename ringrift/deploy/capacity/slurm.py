"""Run workers as Slurm batch jobs, through `sbatch`, `squeue` and `scancel`."""

import os
import re
import shlex
import sys
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from ringrift.base.subprocesses import RunError, RunTimeoutError, run_command
from ringrift.base.writing import create_directory, write_private_file
from ringrift.deploy.capacity.api_keys import KEY_VARIABLES
from ringrift.deploy.capacity.backend import (
    BackendError,
    Instance,
    InstanceState,
    RejectedError,
    WorkerSpec,
)
from ringrift.deploy.capacity.pool import SlurmSettings

COMMAND_TIMEOUT_S: Final = 60
OVERHEAD_S: Final = 600
"""Covers Slurm's `KillWait` and its periodic check of time limits."""
STOP_NOTICE_S: Final = 90
"""How long before the time limit Slurm asks the node to stop."""

STATES: Final[Mapping[str, InstanceState]] = {
    **dict.fromkeys(("PENDING", "REQUEUED", "REQUEUE_HOLD", "RESV_DEL_HOLD"), "queued"),
    **dict.fromkeys(("COMPLETING", "STAGE_OUT"), "stopping"),
    **dict.fromkeys(("COMPLETED", "CANCELLED", "PREEMPTED", "TIMEOUT", "DEADLINE"), "ended"),
    **dict.fromkeys(("FAILED", "BOOT_FAIL", "NODE_FAIL", "OUT_OF_MEMORY"), "ended"),
}
"""Any other state, such as `SUSPENDED`, counts as running."""

_OVERRIDING_VARIABLE: Final = re.compile(
    r"SQUEUE_.*|SCANCEL_.*|SBATCH_(ARRAY_INX|CLUSTERS|WAIT)|SLURM_CLUSTERS"
)
"""Variables that would hide jobs, or submit other jobs than the ledger records."""
_JOB_LINE: Final = re.compile(r"(?P<id>\d+) (?P<state>[A-Z_]+) (?P<time>\S+) (?P<name>\S+)")
_ELAPSED_TIME: Final = re.compile(r"(?:(\d+)-)?(?:(\d+):)?(\d+):(\d+)")

_RUN_NODE: Final = """\
data=$(mktemp -d {scratch}/ringrift-XXXXXX)
set +e
node=
is_stopping=
trap 'is_stopping=1; kill -TERM $node 2>/dev/null' TERM INT
# Jobs that share a machine need different ports.
{node} --data "$data" --port-offset $((100 + SLURM_JOB_ID % 900 * 25)) &
node=$!
[ -z "$is_stopping" ] || kill -TERM $node
wait $node
code=$?
while kill -0 $node 2>/dev/null; do
    wait $node
    code=$?
done
# Keep the data after a failure, or if it holds the only replica of a file.
if [ $code = 0 ] && [ ! -e "$data/stranded.json" ]; then
    rm -rf "$data"
fi
exit $code
"""


class SlurmBackend:
    """A `Backend` that submits one job for each worker.

    Jobs are never requeued, because that would restart their time limit. The policy replaces a
    preempted job instead.
    """

    def __init__(self, settings: SlurmSettings, env: Mapping[str, str]) -> None:
        self.address, self.overhead_s = "Slurm", OVERHEAD_S
        self._settings, self._directory = settings, Path(settings.directory)
        self._env = {k: v for k, v in env.items() if not _OVERRIDING_VARIABLE.fullmatch(k)}

    def list(self, prefix: str, expected: Collection[str]) -> list[Instance]:
        output = self._run(
            ["squeue", "--me", "--all", "--states=all", "--noheader", "--format=%i %T %M %j"]
        )
        return [
            Instance(
                name=job["name"],
                state=STATES.get(job["state"], "running"),
                billed_s=parse_elapsed_time(job["time"]),
                provider="slurm",
                id=job["id"],
                detail=job["state"],
            )
            for job in map(_JOB_LINE.fullmatch, output.splitlines())
            if job is not None and job["name"].startswith(prefix)
        ]

    def validate(self, spec: WorkerSpec) -> None:
        self._run([*self._build_sbatch_command(spec), "--test-only"], self.build_script(spec))

    def launch(self, spec: WorkerSpec, join_token: str) -> None:
        try:
            create_directory(self._directory, 0o700)
            write_private_file(self._get_token_path(spec.name), join_token.encode())
        except OSError as error:
            raise RejectedError(f"Cannot write to {self._directory}: {error.strerror}") from error
        # sbatch can fail after Slurm has accepted the job, such as when its reply times out.
        self._run(self._build_sbatch_command(spec), self.build_script(spec))

    def stop(self, name: str) -> None:
        self._run(["scancel", f"--user={os.getuid()}", f"--name={name}"])
        with suppress(OSError):  # The token is used or revoked, so a leftover file is harmless.
            self._get_token_path(name).unlink()

    def build_script(self, spec: WorkerSpec) -> str:
        """Return the batch script, which names the join token's file but does not contain it."""
        program = self._settings.program or str(Path(sys.executable).with_name("ringrift"))
        token_path = str(self._get_token_path(spec.name))
        node = shlex.join([program, *spec.node_arguments, "--join-file", token_path])
        scratch = self._settings.scratch
        lines = [
            "#!/bin/bash -l",
            "set -e",
            *spec.setup,
            # Slurm unsets it for a job without GPUs, which would then use those of other jobs.
            'export CUDA_VISIBLE_DEVICES="${CUDA_VISIBLE_DEVICES-}"',
            f"unset {' '.join(KEY_VARIABLES.values())}",  # The login profile may export them.
            *(f"export {name}={shlex.quote(value)}" for name, value in spec.env.items()),
            _RUN_NODE.format(
                node=node, scratch='"${TMPDIR:-/tmp}"' if scratch is None else shlex.quote(scratch)
            ),
        ]
        return "\n".join(lines)

    def _build_sbatch_command(self, spec: WorkerSpec) -> Sequence[str]:
        return [
            "sbatch",
            *self._settings.options,
            f"--job-name={spec.name}",
            f"--time={spec.duration_s // 60}",
            f"--signal=B:TERM@{STOP_NOTICE_S}",
            f"--chdir={self._directory}",
            f"--output={spec.name}.log",
            "--nodes=1",
            "--no-requeue",
            "--export=NONE",
        ]

    def _get_token_path(self, name: str) -> Path:
        return self._directory / f"{name}.token"

    def _run(self, command: Sequence[str], script: str = "") -> str:
        try:
            result = run_command(command, timeout_s=COMMAND_TIMEOUT_S, stdin=script, env=self._env)
        except RunTimeoutError as error:
            raise BackendError(str(error)) from error
        except RunError as error:
            raise RejectedError(f"{error}. Run the autoscaler on a login node") from error
        if result.returncode != 0:
            message = " ".join(result.stderr.encode(errors="replace").decode().split())
            raise BackendError(f"{command[0]} exited with code {result.returncode}: {message}")
        return result.stdout


def parse_elapsed_time(text: str) -> int:
    """Parse `[DAYS-][HOURS:]MINUTES:SECONDS`. Slurm prints `INVALID` for a negative time."""
    if text == "INVALID":
        return 0
    if (match := _ELAPSED_TIME.fullmatch(text)) is None:
        raise BackendError(f"squeue returned an invalid elapsed time: {text!r}")
    days, hours, minutes, seconds = map(int, match.groups("0"))
    return ((days * 24 + hours) * 60 + minutes) * 60 + seconds
