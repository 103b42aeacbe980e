"""Start a node under its sentinel, wait until it responds, and stop it again."""

import os
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Self

from ringrift.base.errors import UserError
from ringrift.base.format import format_duration
from ringrift.base.processes import PYTHON
from ringrift.settings.logs.files import OUTPUT_LOG
from ringrift.wire.views import ModelQuery

START_TIMEOUT_S = 60.0
START_ERROR_GRACE_S = 10.0
"""Time that a node has to start responding after it logs a startup error."""
ERROR_PREFIX = "ringrift: "
"""Prefix of the startup errors that a node or its sentinel prints."""
STOP_TIMEOUT_S = 120.0
MAX_LOG_TAIL_BYTES = 1 << 16
POLL_INTERVAL_S = 0.2

if TYPE_CHECKING:
    from ringrift.client import Client


def sentinel_command(profile: str, data: Path, port_offset: int) -> list[str]:
    """Return the command line that runs a node under its sentinel."""
    options = ["--profile", profile, "--data", str(data), "--port-offset", str(port_offset)]
    return [*PYTHON, "-m", "ringrift.node.lifecycle.sentinel", *options]


def is_running(client: Client) -> bool:
    """Return whether a node responds, even if it is still starting or runs another version."""
    from ringrift.client import ClientError, NotRunningError

    try:
        client.status()
    except ClientError as error:
        return not isinstance(error, NotRunningError)
    return True


@dataclass(frozen=True, slots=True)
class Sentinel:
    """A sentinel that this process started. Its output begins at `log_offset` in `log`."""

    process: subprocess.Popen[bytes]
    log: Path
    log_offset: int

    @classmethod
    def start(cls, profile: str, directory: Path, port_offset: int) -> Self:
        """Start a sentinel in a new session, so that the node does not receive Ctrl-C."""
        from ringrift.doctor.node import check_directory

        problem = f"Cannot use data directory {directory}"
        try:
            finding = check_directory(directory)
            if finding.state == "failed":
                raise UserError(f"{problem}: {finding.cause}; {finding.fix}")
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            log = (directory / OUTPUT_LOG).open("ab")
        except OSError as error:
            raise UserError(f"{problem}: {error.strerror}; choose another --data.") from error
        with log:
            log_offset = log.seek(0, os.SEEK_END)
            process = subprocess.Popen(
                sentinel_command(profile, directory, port_offset),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        return cls(process, directory / OUTPUT_LOG, log_offset)

    def wait_for_startup(self, client: Client) -> None:
        """Wait until the node responds."""
        from ringrift.client import ClientError

        started = time.monotonic()
        deadline = started + START_TIMEOUT_S
        problem = ""
        while time.monotonic() < deadline:
            self.require_alive()
            try:
                client.status()
                client.models(ModelQuery(limit=1, details=False))
            except ClientError as error:
                problem = str(error)
            else:
                return
            if self.read_last_message().startswith(ERROR_PREFIX):
                # The sentinel keeps retrying, which only helps if the error is transient.
                deadline = min(deadline, time.monotonic() + START_ERROR_GRACE_S)
            time.sleep(POLL_INTERVAL_S)
        waited = time.monotonic() - started
        reason = self.read_last_message() or problem
        raise UserError(
            f"The node did not respond within {format_duration(waited)}: {reason}", exit_code=1
        )

    def require_alive(self) -> None:
        """Raise `UserError` with the sentinel's last message if it has exited."""
        if (code := self.process.poll()) is not None:
            last = self.read_last_message() or f"no output; see {self.log}."
            raise UserError(f"The node exited with code {code}: {last}", 2 if code == 2 else 1)

    def stop(self, on_signaled: Callable[[], None]) -> int:
        """Stop the node gracefully, and return the exit code. Ctrl-C ends only the wait."""
        self.process.terminate()
        on_signaled()
        node = f"The node (process {self.process.pid})"
        try:
            return self.process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            message = f"{node} is still running after {STOP_TIMEOUT_S:g} s."
        except KeyboardInterrupt:
            message = f"Stopped waiting. {node} is still shutting down."
        raise UserError(message, exit_code=1)

    def read_last_message(self) -> str:
        """Return the last plain-text line of this run's log, or an empty string."""
        try:
            with self.log.open("rb") as file:
                size = file.seek(0, os.SEEK_END)
                # The log may have been rotated.
                start = self.log_offset if size >= self.log_offset else 0
                file.seek(max(start, size - MAX_LOG_TAIL_BYTES))
                lines = file.read().decode(errors="replace").splitlines()
        except OSError as error:
            return f"cannot read {self.log} ({error.strerror}); check the data directory"
        messages = (_extract_message(line) for line in reversed(lines))
        return next((each for each in messages if each), "")


def _extract_message(line: str) -> str:
    """Strip traceback borders from a line. Return an empty string for a JSON log record."""
    return "" if line.startswith('{"') else line.strip(" |+-")
