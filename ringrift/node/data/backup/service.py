"""Schedule backups, report their status and serve the `/backup` route."""

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from contextlib import suppress

import structlog
import trio
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response

from ringrift.base.format import plural
from ringrift.cluster.circuits import BackoffPolicy, CircuitBreakers
from ringrift.node.data.backup.location import is_offsite, normalize
from ringrift.node.data.backup.policy import DAY_S
from ringrift.node.data.backup.receipt import DestinationLostError, Receipt, read_receipt
from ringrift.node.data.backup.store import BackupError
from ringrift.node.data.backup.writer import BackupWriter, Progress
from ringrift.node.health.codes import BACKUP_CIRCUIT
from ringrift.node.net.access import Access, ApiRoute
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.wire.backup import BackupRequest, BackupState, BackupView
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.requests import RequestError, decode_body, json_response
from ringrift.wire.problems import kinds
from ringrift.wire.views import MetricValue

FIRST_RETRY_S = 10.0
RESET_POLL_S = 1.0
STARTUP_POLL_S = 0.2
DISABLED = BackupView(
    state="disabled",
    message="Backups are not configured on this node. Set backup.to in its profile and restart it.",
)

log: structlog.stdlib.BoundLogger = structlog.get_logger("backup")


class BackupService:
    """Runs `writer` periodically and on request.

    Args:
        writer: Performs each run.
        boot: The node's boot number.
        divergence: Returns why the local state cannot be trusted, or an empty string.
        recovered: Returns the number of files recovered from the backup.
        circuits: Holds the circuit breaker that delays retries. Requests bypass it.
    """

    def __init__(
        self,
        writer: BackupWriter,
        boot: int,
        divergence: Callable[[], str],
        recovered: Callable[[], int],
        circuits: CircuitBreakers,
    ) -> None:
        self._writer, self._divergence, self._recovered = writer, divergence, recovered
        self._clock, self._interval_s = writer.clock, writer.settings.interval_s
        self._circuits = circuits
        self._backoff = BackoffPolicy(first_s=FIRST_RETRY_S, max_delays_s=(self._interval_s,))
        self._view = BackupView(
            state="starting",
            message="No backup has finished since the node started",
            location=writer.settings.to,
            boot=boot,
        )
        self._wakeup = Wakeup()
        self._request: BackupRequest | None = None
        self._progress: Progress | None = None
        self._metrics: dict[str, MetricValue] = {}
        self._damaged_at: float | None = None
        self._is_offsite = False

    def list_offsite_files(self) -> AbstractSet[str]:
        """Return the files in the backup, if it works and outlives this machine."""
        is_usable = self._is_offsite and self._view.state in ("ok", "incomplete")
        return self._writer.stored if is_usable else frozenset()

    def view(self) -> BackupView:
        """Return the status, including the progress of a running backup."""
        progress = self._progress
        view = replace(self._view, running=progress is not None, recovered=self._recovered())
        if progress is not None and progress.needed:
            return replace(view, files_needed=progress.needed, files_stored=progress.stored)
        return view

    def request(self, request: BackupRequest) -> BackupView:
        """Start a backup as soon as the current run ends. Waiting requests are merged."""
        waiting = self._request or request
        self._request = BackupRequest(
            verify=request.verify or waiting.verify,
            accept_destination=request.accept_destination or waiting.accept_destination,
        )
        self._view = replace(self._view, requested=self._view.requested + 1)
        self._wakeup.notify()
        return self.view()

    async def run(self, reporter: LoopReporter) -> None:
        """Run periodic backups until cancelled, retrying failures with backoff."""
        reporter.ready(self._view.message)
        writer = self._writer
        with suppress(BackupError, OSError):  # the first run reports these
            location = normalize(writer.settings.to)
            self._record_success(
                await writer.blocking(lambda: read_receipt(writer.data, location, writer.cluster))
            )
        while not writer.state().members.rows and self._request is None:
            await self._clock.sleep(STARTUP_POLL_S)
        while True:
            previous = self._view.state
            async with trio.open_nursery() as nursery:
                progress = Progress()
                nursery.start_soon(self._report_progress, reporter, progress)
                await self._run_once(progress)
                nursery.cancel_scope.cancel()
            view = self._view
            reason = "; ".join([view.message, *view.warnings])
            problem = kinds.BACKUP_FAILED.build(reason) if view.state == previous != "ok" else None
            if view.state == "destination_lost":
                problem = kinds.BACKUP_DESTINATION_LOST.build(reason)
            reporter.report(self._metrics, reason, healthy=view.state == "ok", problem=problem)
            if view.state == "ok":
                self._circuits.record_success(BACKUP_CIRCUIT, self._clock.now())
                await self._wakeup.wait(self._interval_s)
            else:
                await self._back_off(view.message)

    async def _back_off(self, reason: str) -> None:
        """Open the circuit breaker, and wait for its delay, a reset or a request."""
        self._circuits.record_failure(BACKUP_CIRCUIT, reason, self._clock.now(), self._backoff)
        while self._circuits.state(BACKUP_CIRCUIT, self._clock.now()) == "open":
            await self._wakeup.wait(RESET_POLL_S)
            if self._request is not None:
                return

    async def _report_progress(self, reporter: LoopReporter, progress: Progress) -> None:
        """Keep a slow run from being reported as stalled while it makes progress."""
        reported = 0
        while True:
            await self._clock.sleep(self._interval_s)
            if progress.uploaded > reported:
                reported = progress.uploaded
                reason = f"Uploading: {progress.stored} of {progress.needed} files are stored"
                reporter.report(reason=reason, healthy=not progress.error)

    async def _run_once(self, progress: Progress) -> None:
        request, self._request, number = self._request, None, self._view.requested
        self._progress = progress
        state: BackupState = "failed"
        message = "The backup was interrupted"
        try:
            state, message = await self._back_up(request, progress)
        except DestinationLostError as error:
            state, message = "destination_lost", str(error)
        except (BackupError, OSError) as error:
            message = str(error)
        finally:
            self._progress = None
            self._record_run(state, message, progress, number)

    async def _back_up(
        self, request: BackupRequest | None, progress: Progress
    ) -> tuple[BackupState, str]:
        if not self._writer.state().members.rows:
            return "failed", "This node has not received the cluster state yet"
        if reason := self._divergence():
            return "failed", f"This node's state cannot be trusted: {reason}"
        receipt = await self._writer.run(request, progress)
        assert receipt.snapshot is not None
        self._is_offsite = await self._writer.blocking(lambda: is_offsite(receipt.location))
        self._record_success(receipt)
        self._metrics |= {"files": progress.stored, "index": receipt.snapshot.entry}
        stored = (
            f"Snapshot {receipt.snapshot} and {progress.stored} of {progress.needed} files "
            "are backed up"
        )
        if progress.stored < progress.needed:
            return "incomplete", f"{stored}: {progress.error}"
        return "ok", stored

    def _record_success(self, receipt: Receipt) -> None:
        snapshot = None if receipt.complete is None else str(receipt.complete)
        self._view = replace(self._view, snapshot=snapshot, last_success_at=receipt.complete_at)

    def _record_run(
        self, state: BackupState, message: str, progress: Progress, served: int
    ) -> None:
        before, finished = self._view, state in ("ok", "incomplete")
        if state not in ("ok", before.state):
            log.warning("backup failed", state=state, reason=message)
        damaged, warnings = before.damaged, list(progress.warnings)
        if finished and progress.damaged:
            log.warning("backup objects were missing or corrupt", count=progress.damaged)
            damaged, self._damaged_at = damaged + progress.damaged, self._clock.now()
        if self._damaged_at is not None and self._clock.now() - self._damaged_at < DAY_S:
            warnings.append(
                f"The destination lost or corrupted {plural(damaged, 'object')}; check its disk"
            )
        view = self._view = replace(
            before,
            state=state,
            message=message,
            files_needed=progress.needed if finished else None,
            files_stored=progress.stored if finished else None,
            uploaded=before.uploaded + progress.uploaded,
            verified=before.verified + progress.verified,
            damaged=damaged,
            warnings=tuple(warnings),
            served=served,
        )
        self._metrics |= {"sent": view.uploaded, "verified": view.verified, "damaged": damaged}


def build_status_route(service: BackupService | None) -> ApiRoute:
    """Return the route `GET /backup`."""

    async def status(request: Request) -> Response:
        return json_response(DISABLED if service is None else service.view())

    return ApiRoute("GET", "/backup", status, Access.LOOPBACK)


def build_request_route(service: BackupService | None) -> ApiRoute:
    """Return the route `POST /backup`."""

    async def start(request: Request) -> Response:
        wanted = decode_body(json_decoder(BackupRequest), await request.body(), "backup request")
        if service is None:
            raise RequestError(409, DISABLED.message)
        return json_response(service.request(wanted))

    return ApiRoute("POST", "/backup", start, Access.OPERATOR)
