"""Run the agent on a host with the system's `ssh`.

The remote command is a constant. The agent's source, the host's configuration and all requests are
sent over standard input, so no shell interprets them and no process list shows them.
"""

import json
import os
import secrets
import shlex
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Generator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import cache
from importlib import resources
from typing import IO, Any, Final

import msgspec

from ringrift.base.bounded import KIB, MIB
from ringrift.deploy import agent
from ringrift.deploy.agent import lease
from ringrift.deploy.agent.server import GREETING
from ringrift.deploy.fleet import Fleet, Runtime
from ringrift.deploy.host import HostError, UnreachableError
from ringrift.deploy.inventory import HostSpec

CONNECT_TIMEOUT_S: Final = 60.0
CLOSE_TIMEOUT_S: Final = 1.0
MAX_REPLY_BYTES: Final = 512 * MIB
MAX_ERROR_BYTES: Final = 2 * KIB
COMMAND_NOT_FOUND: Final = 127
SSH_OPTIONS: Final = (
    "BatchMode=yes",  # Hosts are contacted in parallel, so prompts would be mixed up.
    "ConnectTimeout=10",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=4",
)
_BOOTSTRAP: Final = """\
import json, sys, types
if sys.version_info < (3, 9):
    sys.exit("python3 is older than 3.9")
for name, source in json.loads(sys.stdin.buffer.readline()):
    module = sys.modules[name] = types.ModuleType(name)
    exec(compile(source, name, "exec"), vars(module))
    parent, _, child = name.rpartition(".")
    if parent in sys.modules:
        setattr(sys.modules[parent], child, module)
module.main()
"""
REMOTE_COMMAND: Final = shlex.join(["python3", "-I", "-c", f"exec({json.dumps(_BOOTSTRAP)})"])

_handshakes = threading.Semaphore(8)
"""By default, sshd on a jump host starts to drop connections at 10 concurrent handshakes."""


def build_ssh_command(host: HostSpec) -> list[str]:
    """Return the command that starts the agent. Host keys are checked as ssh is configured to."""
    command = ["ssh", "-T", *(f"-o{option}" for option in SSH_OPTIONS)]
    for flag, value in (("-l", host.user), ("-p", host.port), ("-i", host.identity_file)):
        command += [] if value is None else [flag, str(value)]
    return [*command, "--", host.address, REMOTE_COMMAND]


def open_fleet(hosts: Sequence[HostSpec], runtime: Runtime) -> closing[Fleet]:
    """Return a context manager for some hosts, which are contacted on first use."""
    holder = _describe_this_command()
    return closing(Fleet({host.name: SshTransport(host, holder) for host in hosts}, runtime))


def _describe_this_command() -> dict[str, str]:
    """Return the ID and name under which this process holds locks. Arguments may be secret."""
    user = os.environ.get("USER") or f"user {os.getuid()}"
    command = " ".join(["ringrift", *sys.argv[1:3]]) if sys.argv[1:2] == ["fleet"] else "a program"
    name = f"`{command}` of {user} on {socket.gethostname()} (PID {os.getpid()})"
    return {"id": secrets.token_hex(8), "name": name}


class SshTransport:
    """A connection to one host's agent, which is opened on first use and again after a failure."""

    def __init__(self, host: HostSpec, holder: Mapping[str, str]) -> None:
        self._host = host
        self._holder = holder
        self._is_locked = False
        self._connection: _Connection | None = None
        self._is_closed = False
        self._lock = threading.Lock()  # Cleanup after Ctrl-C may overlap a call that still runs.

    def call(self, operation: str, arguments: Mapping[str, object], timeout_s: float) -> Any:
        """Run one of the agent's operations. Raises `HostError`."""
        with self._lock:
            return self._call(operation, arguments, timeout_s)

    def _call(self, operation: str, arguments: Mapping[str, object], timeout_s: float) -> Any:
        if self._is_closed:
            raise UnreachableError("the command was interrupted")
        try:
            connection = self._connection or self._connect()
            request = {"operation": operation, "arguments": arguments}
            reply = connection.exchange(msgspec.json.encode(request), timeout_s)
        except UnreachableError:
            self._disconnect()
            raise
        if "error" in reply:
            raise HostError(reply["error"], reply.get("exit_code"))
        if operation in ("lock", "unlock"):
            self._is_locked = operation == "lock" and reply["result"] is None
        return reply["result"]

    def close(self) -> None:
        """Disconnect permanently. The host finishes the operation that it is running."""
        self._is_closed = True
        self._disconnect()

    def _connect(self) -> _Connection:
        with _handshakes:
            connection = self._connection = _Connection(build_ssh_command(self._host))
            locking = {"holder": self._holder, "was_locked": self._is_locked}
            connection.start_agent(msgspec.json.encode(msgspec.to_builtins(self._host) | locking))
        return connection

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()


class _Connection:
    def __init__(self, command: list[str]) -> None:
        self._files = ExitStack()
        self._is_closed = threading.Event()
        self._writing = threading.Lock()
        self._errors = self._files.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        try:
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
                start_new_session=True,  # Otherwise Ctrl-C would look like a lost connection.
            )
        except OSError as error:
            self._files.close()
            raise UnreachableError(f"cannot run ssh: {error.strerror}; install OpenSSH") from None
        assert self._process.stdin is not None and self._process.stdout is not None
        self._input: IO[bytes] = self._files.enter_context(self._process.stdin)
        self._output: IO[bytes] = self._files.enter_context(self._process.stdout)

    def start_agent(self, config: bytes) -> None:
        with self._deadline(CONNECT_TIMEOUT_S):
            self._send(_load_agent_source() + b"\n" + config)
            while self._receive().strip() != GREETING.encode():
                continue
        threading.Thread(target=self._send_heartbeats, daemon=True).start()

    def _send_heartbeats(self) -> None:
        with suppress(OSError, ValueError):  # The next request reports a lost connection.
            while not self._is_closed.wait(lease.HEARTBEAT_INTERVAL_S):
                self._send(b"")

    def exchange(self, request: bytes, timeout_s: float) -> dict[str, Any]:
        with self._deadline(timeout_s):
            self._send(request)
            return json.loads(self._receive())

    def close(self) -> None:
        self._is_closed.set()
        with suppress(OSError):
            self._input.close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(CLOSE_TIMEOUT_S)
        self._process.kill()
        self._process.wait()
        self._files.close()

    def _send(self, line: bytes) -> None:
        with self._writing:
            self._input.write(line + b"\n")
            self._input.flush()

    def _receive(self) -> bytes:
        line = self._output.readline(MAX_REPLY_BYTES)
        if not line.endswith(b"\n"):
            raise EOFError
        return line

    @contextmanager
    def _deadline(self, timeout_s: float) -> Generator[None]:
        """Stop ssh after a timeout, and report any connection failure as `UnreachableError`."""
        timed_out = threading.Event()

        def expire() -> None:
            timed_out.set()
            self._process.kill()

        timer = threading.Timer(timeout_s, expire)
        timer.daemon = True
        timer.start()
        try:
            yield
        except OSError, EOFError, ValueError:
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(CLOSE_TIMEOUT_S)
            if timed_out.is_set():
                raise UnreachableError(f"no response over SSH within {timeout_s:g} s") from None
            raise UnreachableError(self._explain_exit()) from None
        finally:
            timer.cancel()

    def _explain_exit(self) -> str:
        output = ""
        with suppress(ValueError):  # Another thread closed the connection.
            self._errors.seek(max(0, self._errors.seek(0, 2) - MAX_ERROR_BYTES))
            output = self._errors.read().decode(errors="replace").strip()
        reason = "\n".join(output.splitlines()[-3:]) or "the SSH connection was closed"
        if "Host key verification failed" in output:
            return f"{reason} Connect once with ssh to check the host's key and record it."
        if self._process.returncode == COMMAND_NOT_FOUND:
            return f"{reason}; install python3 on the host"
        return reason


@cache
def _load_agent_source() -> bytes:
    """Return the agent's modules as one line of JSON, after empty stand-ins for their packages."""
    modules = [(name, "") for name in ("ringrift", "ringrift.deploy", agent.__name__)]
    for name in agent.MODULES:
        source = resources.files(agent).joinpath(f"{name}.py").read_text(encoding="utf-8")
        modules.append((f"{agent.__name__}.{name}", source))
    return json.dumps(modules).encode()
