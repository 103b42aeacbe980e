"""Supervise a node process and report its status on a separate port.

The sentinel starts ``python -m ringrift.node`` in a new process group, probes it, kills it if it
hangs and restarts it if it fails. SIGINT, SIGTERM and SIGHUP stop the node gracefully. The sentinel
holds the node's stdin open, so the node also stops if the sentinel dies.

Under systemd, the sentinel reports readiness once the node responds, with or without a quorum. The
watchdog covers only the sentinel, which handles a hung node itself.
"""

import os
import random
import secrets
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import msgspec
import structlog
import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ringrift.base.caches import CacheError, build_cache_environment
from ringrift.base.clock import AwakeClock, Clock, EventLoopClock
from ringrift.base.limits import raise_open_file_limit
from ringrift.base.listen import LOOPBACK
from ringrift.base.privacy import private_by_default
from ringrift.base.processes import PYTHON, existing_cwd
from ringrift.node.api.metrics import SentinelCollector, build_metrics_response
from ringrift.node.api.routes import build_app
from ringrift.node.health.resilience import FORMULA, WEIGHTS
from ringrift.node.lifecycle import notify
from ringrift.node.lifecycle.environment.installation import run_self_test
from ringrift.node.lifecycle.options import Options, build_parser, load_options
from ringrift.node.lifecycle.restarts import (
    EXIT_FAILED,
    EXIT_REFUSED,
    EXIT_STOPPED,
    EXIT_UNAVAILABLE,
    RestartTracker,
    Stop,
)
from ringrift.node.net.owner_only import OwnerOnly, is_stranger
from ringrift.node.net.server import bind_when_available
from ringrift.node.runtime.loops import RestartPolicy
from ringrift.node.runtime.preflight import SENTINEL_LOG, describe_os_error, require_usable
from ringrift.node.runtime.startup_errors import is_temporary
from ringrift.settings.directory import NodePaths, PathError, make_directory
from ringrift.settings.logs.files import OUTPUT_LOG, OutputLog
from ringrift.settings.logs.setup import logging_to, print_error, print_warning
from ringrift.settings.profile import absolute_profile, load_settings
from ringrift.settings.schema import SettingsError
from ringrift.settings.variables import list_variable_warnings
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.monitoring import build_probe_response
from ringrift.wire.http.requests import json_response
from ringrift.wire.http.server import serve
from ringrift.wire.views import NodeView, SentinelView, StatusView

MAX_RESPONSE_BYTES = 16 << 20
PROBE_INTERVAL_S = 2.0
READY_PROBE_INTERVAL_S = 5.0
"""The interval once the node is ready. A node counts as hung only after six such probes."""
PROBE_TIMEOUT_S = 5.0
PROFILE_RETRY_S = 30.0
"""Interval between start attempts while the profile is invalid. Newer code may accept it."""
STOP_SLACK_S = 30.0
"""The time, in addition to the jobs' grace period, before a stopping node is killed."""


class ProbeError(Exception):
    """The node did not return a valid HTTP response."""


async def get(address: int | Path, path: str, timeout_s: float) -> bytes:
    """Return the body of a GET request to a loopback port or Unix socket. Raises `ProbeError`."""
    try:
        with trio.fail_after(timeout_s):
            response = await _send_request(address, path)
    except trio.TooSlowError as error:
        raise ProbeError(f"no response within {timeout_s:g} s") from error
    except (OSError, trio.BrokenResourceError) as error:
        raise ProbeError(f"connection failed: {error}") from error
    head, _, body = response.partition(b"\r\n\r\n")
    status = head.split(b" ", 2)[1:2]
    if status != [b"200"]:
        raise ProbeError(f"unexpected response {head[:60].decode('latin-1').splitlines()[:1]}")
    return body


async def _send_request(address: int | Path, path: str) -> bytes:
    # HTTP/1.0: the response ends with the connection and is never chunked.
    request = f"GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode()
    response = bytearray()
    if isinstance(address, Path):
        stream = await trio.open_unix_socket(address)
    else:
        stream = await trio.open_tcp_stream(LOOPBACK, address)
    async with stream:
        await stream.send_all(request)
        async for chunk in stream:
            response += chunk
            if len(response) > MAX_RESPONSE_BYTES:
                raise ProbeError("the response is too long")
    return bytes(response)


log: structlog.stdlib.BoundLogger = structlog.get_logger("sentinel")
_status_decoder: msgspec.json.Decoder[StatusView] = json_decoder(StatusView)


class _Liveness(msgspec.Struct):
    """The part of `/status` that probes need. The node may be newer or older than its sentinel."""

    pid: int
    readiness: str | None = None


def build_node_environment(inherited: Mapping[str, str], paths: NodePaths) -> dict[str, str]:
    """Return the node's environment, with NumPy limited to one thread for rating calculations.

    Jobs occupy the cores and set their own limits. Multithreaded BLAS on busy cores is many times
    slower than one thread. Caches move to the data directory if the user has no home directory.
    """
    threads = dict.fromkeys(("OPENBLAS_NUM_THREADS", "OMP_NUM_THREADS", "MKL_NUM_THREADS"), "1")
    environment = build_cache_environment(inherited, paths.cache) | threads
    for name in notify.VARIABLES:
        environment.pop(name, None)
    if search_path := inherited.get("PYTHONPATH"):  # Jobs run in other directories.
        entries = (str(existing_cwd() / entry) for entry in search_path.split(os.pathsep) if entry)
        environment["PYTHONPATH"] = os.pathsep.join(entries)
    return environment


class Sentinel:
    """The supervisor of one node process.

    `clock` must exclude system sleep, so that a suspended node is not mistaken for a hung node.
    """

    def __init__(self, options: Options, arguments: Sequence[str], clock: Clock) -> None:
        self._options = options
        assert options.profile is not None
        self._profile = absolute_profile(options.profile)
        self._arguments = list(arguments)
        # The working directory may be gone by the next start. The last value of an option wins.
        for option, value in (("--profile", self._profile), ("--data", str(options.paths.data))):
            if value not in arguments:
                self._arguments += [option, value]
        self._environment = build_node_environment(os.environ, options.paths)
        self._profile_error: str | None = None
        self._liveness: _Liveness | None = None
        self._clock = clock
        self._tracker = RestartTracker(RestartPolicy(), random.Random(secrets.randbits(64)))
        self._process: trio.Process | None = None
        self._status: StatusView | None = None
        self._stop = trio.Event()
        self._notifier = notify.Notifier(os.environ)

    async def run(self) -> int:
        """Supervise the node until a signal or a final exit, and return the exit code."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._serve_status)
            nursery.start_soon(self._handle_signals)
            nursery.start_soon(self._monitor_liveness)
            nursery.start_soon(self._rotate_output)
            nursery.start_soon(self._ping_watchdog)
            code = await self._supervise()
            nursery.cancel_scope.cancel()
        return code

    async def _serve_status(self) -> None:
        http = self._options.settings.http
        routes = [
            Route("/status", self._show_status),
            Route("/health", self._show_health),
            Route("/ready", self._show_readiness),
            Route("/metrics", self._show_metrics),
        ]
        app = OwnerOnly(build_app(routes, http.max_body_bytes))
        port = http.sentinel_port + self._options.port_offset
        with await bind_when_available(LOOPBACK, port, self._clock) as listener:
            await serve(app, listener, http.keep_alive_s)

    async def _supervise(self) -> int:
        while not self._stop.is_set():
            profile_was_valid = await self._reload_profile()
            code = await self._run_node()
            is_restart = self._tracker.restarts > 0
            decision = self._tracker.record_exit(
                code, self._clock.now(), stopping=self._stop.is_set()
            )
            if code == EXIT_UNAVAILABLE and not is_restart and not self._stop.is_set():
                # A user sees the error immediately, and a service manager starts again.
                decision = Stop(EXIT_FAILED)
            log.info("the node exited", how=self._tracker.last_exit, then=decision.describe())
            if not isinstance(decision, Stop):
                if code == EXIT_FAILED and not is_restart and await self._installation_is_broken():
                    return EXIT_REFUSED
                with trio.move_on_after(decision.delay_s):
                    await self._stop.wait()
            elif code != EXIT_REFUSED or not is_restart:
                return decision.code
            elif await self._reload_profile() and profile_was_valid:
                return EXIT_REFUSED
            else:
                await self._wait_for_profile()
        return EXIT_STOPPED

    async def _installation_is_broken(self) -> bool:
        """Return whether a broken installation caused the startup failure, printing the error."""
        if self._tracker.has_responded or (error := await run_self_test(self._profile, 1)) is None:
            return False
        print_error(f"the installed code cannot run ({error}). Reinstall ringrift.")
        return True

    async def _reload_profile(self) -> bool:
        """Load the settings of the next boot, such as its port. Returns whether they are valid."""
        try:
            settings = await trio.to_thread.run_sync(load_settings, self._profile, os.environ)
        except SettingsError as error:
            self._profile_error = str(error)
            return False
        self._options, self._profile_error = replace(self._options, settings=settings), None
        return True

    async def _wait_for_profile(self) -> None:
        log.error("the node will start when its profile is fixed", reason=self._profile_error)
        with trio.move_on_after(PROFILE_RETRY_S):
            while not self._stop.is_set() and not await self._reload_profile():
                with trio.move_on_after(PROBE_INTERVAL_S):
                    await self._stop.wait()

    async def _rotate_output(self) -> None:
        output = OutputLog(self._options.paths.data / OUTPUT_LOG)
        while True:
            await trio.to_thread.run_sync(output.rotate)
            await self._clock.sleep(READY_PROBE_INTERVAL_S)

    async def _ping_watchdog(self) -> None:
        while True:
            self._notifier.ping()
            await self._clock.sleep(self._notifier.ping_interval_s)

    async def _run_node(self) -> int:
        """Run the node and return its exit code. The process never outlives this call."""
        command = [*PYTHON, "-m", "ringrift.node", *self._arguments, "--end-with-stdin"]
        command += ["--after", self._tracker.last_exit] if self._tracker.last_exit else []
        self._tracker.record_start(self._clock.now())
        try:
            process = await trio.lowlevel.open_process(
                command,
                stdin=subprocess.PIPE,
                process_group=0,
                env=self._environment,
                cwd=existing_cwd(),
            )
        except OSError as error:
            log.error("cannot start the node; check the Python installation", reason=str(error))
            return EXIT_FAILED
        self._process = process
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._terminate_on_stop, process)
                await process.wait()
                nursery.cancel_scope.cancel()
        finally:
            self._process = self._status = self._liveness = None
            with trio.CancelScope(shield=True):
                if process.returncode is None:
                    process.kill()
                await process.wait()
                assert process.stdin is not None
                await process.stdin.aclose()
        assert process.returncode is not None
        return process.returncode

    async def _terminate_on_stop(self, process: trio.Process) -> None:
        await self._stop.wait()
        process.terminate()
        await self._clock.sleep(self._get_stop_timeout_s())
        log.error("the node did not stop in time; killing it")
        process.kill()

    def _get_stop_timeout_s(self) -> float:
        return self._options.settings.worker.stop_grace_s + STOP_SLACK_S

    async def _handle_signals(self) -> None:
        numbers = [signal.SIGTERM, signal.SIGINT]
        # dstack sends SIGHUP during a stop, and a container ends when its first process does.
        if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # Respect nohup.
            numbers.append(signal.SIGHUP)
        with trio.open_signal_receiver(*numbers) as signals:
            async for number in signals:
                log.info("stop requested", by=signal.Signals(number).name)
                self._notifier.report_stopping(self._get_stop_timeout_s() + STOP_SLACK_S)
                self._stop.set()

    async def _monitor_liveness(self) -> None:
        """Probe the node periodically and kill it if it hangs."""
        is_ready = False
        while True:
            await self._probe()
            self._notifier.report_status(f"Node readiness: {self._get_readiness()}")
            if self._liveness is not None and not is_ready and not self._stop.is_set():
                is_ready = True
                self._notifier.report_ready()
            if self._process is not None and self._tracker.is_hung(self._clock.now()):
                log.error("the node is hung; killing it", pid=self._process.pid)
                self._process.kill()
            is_settled = self._get_readiness() == "ready"
            await self._clock.sleep(READY_PROBE_INTERVAL_S if is_settled else PROBE_INTERVAL_S)

    async def _probe(self) -> None:
        port = self._options.settings.http.port + self._options.port_offset
        # A cleanup job may delete the socket, and another process may hold the port.
        for address in (self._options.paths.socket, port):
            liveness, status = await self._read_status(address)
            if liveness is not None:
                self._tracker.record_response(self._clock.now())
                self._liveness, self._status = liveness, status
                return
        self._liveness = self._status = None

    async def _read_status(self, address: int | Path) -> tuple[_Liveness | None, StatusView | None]:
        liveness, status = None, None
        try:
            body = await get(address, "/status?ratings=0", PROBE_TIMEOUT_S)
            response = json_decoder(_Liveness).decode(body)
            if self._process is not None and response.pid == self._process.pid:
                liveness = response
                status = _status_decoder.decode(body)
        except (ProbeError, msgspec.DecodeError, UnicodeDecodeError) as error:
            log.debug("cannot read the node's status", address=str(address), reason=str(error))
        return liveness, status

    async def _show_status(self, request: Request) -> Response:
        return json_response(self.view())

    async def _show_health(self, request: Request) -> Response:
        view = self.view()
        reason = "the node is responding" if view.node_answers else "the node is not responding"
        if not view.node_answers and self._profile_error is not None and not is_stranger(request):
            reason = f"the node will start when its profile is fixed: {self._profile_error}"
        return json_response({"healthy": view.node_answers, "reason": reason})

    async def _show_readiness(self, request: Request) -> Response:
        return build_probe_response("ready", self._get_readiness())

    async def _show_metrics(self, request: Request) -> Response:
        is_ready = self._get_readiness() == "ready"
        return build_metrics_response(SentinelCollector(self.view(), is_ready=is_ready))

    def _get_readiness(self) -> str:
        """Return the node's readiness at the latest probe, or why the node did not report it."""
        if self._liveness is not None:
            return self._liveness.readiness or "unknown"
        if self._process is None:
            return "down"
        return "unresponsive" if self._tracker.has_responded else "starting"

    def view(self) -> SentinelView:
        """Return the sentinel's status. Values that the node has not reported are None."""
        tracker, status, now = self._tracker, self._status, self._clock.now()
        local, resilience = _find_local_node(status), None if status is None else status.resilience
        known = {} if resilience is None else {part.name: part.value for part in resilience.parts}
        restarted = tracker.last_restart_at
        return SentinelView(
            node_pid=None if self._process is None else self._process.pid,
            node_alive=self._process is not None,
            node_answers=self._liveness is not None,
            restarts=tracker.restarts,
            last_exit=tracker.last_exit,
            last_restart_age_s=None if restarted is None else now - restarted,
            resilience_score=None if resilience is None else resilience.score,
            resilience_level=None if resilience is None else resilience.level,
            components={name: known.get(name) for name in WEIGHTS},
            formula=FORMULA,
            memory_pressure_tier=None if local is None else local.memory_pressure_tier,
            memory_percent=None if local is None else local.memory_percent,
        )


def _find_local_node(status: StatusView | None) -> NodeView | None:
    if status is None:
        return None
    return next((node for node in status.nodes if node.id == status.node_id), None)


@private_by_default()
def main(arguments: Sequence[str]) -> int:
    """Run the sentinel and return its exit code. See `build_parser` for the arguments.

    Startup errors are printed to stderr and return code 2, or 1 if they may be temporary.
    """
    try:
        options = load_options(
            build_parser("ringrift node").parse_args(arguments), end_with_stdin=False
        )
        for warning in list_variable_warnings(os.environ):
            print_warning(warning)
        require_usable(options.paths)
        make_directory(options.paths)
        raise_open_file_limit()
        with logging_to(options.paths.data / SENTINEL_LOG, options.settings.node.log_level):
            log.info("sentinel started", pid=os.getpid())
            return trio.run(Sentinel(options, arguments, AwakeClock()).run, clock=EventLoopClock())
    except (SettingsError, PathError, CacheError, OSError) as error:
        is_raw = not isinstance(error, SettingsError | PathError | CacheError)
        print_error(describe_os_error(error) if is_raw else str(error))
        return EXIT_FAILED if is_temporary(error) else EXIT_REFUSED


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
