"""Send webhook alerts: drive an `AlertNotifier` with the node's views, peers and disk."""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import msgspec
import structlog
import trio
from msgspec.structs import replace

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.clock import BlockingRunner, Clock, ThreadRunner
from ringrift.base.writing import write_private_file
from ringrift.node.api.cache import ViewCache
from ringrift.node.context import NodeContext
from ringrift.node.health.alerts.ledger import MAX_ALERTS, Alert
from ringrift.node.health.alerts.message import encode_notification
from ringrift.node.health.alerts.notifier import MAX_FAILURES, AlertNotifier, Candidacy
from ringrift.node.net.queries import TOO_OLD, NodeQueries
from ringrift.node.net.webhook import Webhook, WebhookError
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.wire.decoding import json_decoder, msgpack_decoder
from ringrift.wire.http.requests import RequestError
from ringrift.wire.problems import kinds
from ringrift.wire.proxy import parse_proxy
from ringrift.wire.views import StatusView

TOPIC = "alerts"
LEDGER_FILE = "alerts.json"
UPDATE_INTERVAL_S = 1.0
POLL_INTERVAL_S = 1.0
POLL_TIMEOUT_S = 3.0
NON_VOTER_POLL_INTERVAL_S = 60.0
"""A non-voter polls only to warn if no voter has a webhook."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("alerts")


def build_alert_service(node: NodeContext, views: ViewCache) -> Service:
    """Return the service that sends alerts, which has no loop unless a webhook is configured."""
    settings = node.settings.alerts
    if not settings.webhook_url:
        node.queries.register(TOPIC, _decline_candidacy)
        return Service()
    proxy = parse_proxy(node.settings.peers.proxy)
    driver = AlertDriver(
        notifier=AlertNotifier(node.me, settings.min_severity, node.clock.wall_ms()),
        views=views,
        queries=node.queries,
        post=Webhook(settings.webhook_url, proxy, node.clock, node.blocking).post,
        path=node.paths.data / LEDGER_FILE,
        clock=node.clock,
        blocking=ThreadRunner(1),
    )
    return Service([Loop("alerts", "webhook alerts", driver.run, UPDATE_INTERVAL_S)])


async def _decline_candidacy(body: bytes) -> bytes:
    return msgspec.msgpack.encode(Candidacy())


class AlertDriver:
    """Polls the other voters, delivers notifications and keeps the ledger across restarts.

    Args:
        post: Sends a request body to the webhook. Raises `WebhookError`.
        path: The file that stores the ledger.
    """

    def __init__(
        self,
        *,
        notifier: AlertNotifier,
        views: ViewCache,
        queries: NodeQueries,
        post: Callable[[bytes], Awaitable[None]],
        path: Path,
        clock: Clock,
        blocking: BlockingRunner,
    ) -> None:
        self._notifier = notifier
        self._views = views
        self._queries = queries
        self._post = post
        self._path = path
        self._clock = clock
        self._blocking = blocking
        self._saved_digest = notifier.ledger.digest()
        self._delivery_error = self._disk_error = ""
        self._sent = 0
        self._no_voter_sends = False
        queries.register(TOPIC, self._respond)

    async def run(self, reporter: LoopReporter) -> None:
        """Send notifications until cancelled."""
        reporter.ready()
        await self._load_ledger()
        async with trio.open_nursery() as nursery:
            for task in (self._poll_voters, self._deliver, self._keep_ledger_saved):
                nursery.start_soon(task)
            while True:
                status = self._views.status
                if status is not None:
                    self._update(status)
                self._report(reporter)
                await self._clock.sleep(UPDATE_INTERVAL_S)

    def _update(self, status: StatusView) -> None:
        if self._views.is_stale:
            status = replace(status, readiness="stalled")
        problems = self._views.problems.active
        self._notifier.update(status, problems, self._clock.now(), self._clock.wall_ms())

    def _report(self, reporter: LoopReporter) -> None:
        notifier = self._notifier
        problem = None
        if notifier.failures:
            reason = f"{self._delivery_error} (attempt {notifier.failures})"
            if notifier.failures >= MAX_FAILURES:
                problem = kinds.WEBHOOK_FAILED.build(reason)
        elif self._no_voter_sends:
            reason = "only voters send notifications, and no voter has a webhook"
            problem = kinds.WEBHOOK_UNUSED.build(reason)
        elif notifier.is_sending(self._clock.now()):
            reason = "this node sends notifications"
        else:
            reason = "standby; one voter sends for the cluster"
        overflow = f"{notifier.overflow} problems exceed the limit of {MAX_ALERTS} alerts"
        faults = [fault for fault in (notifier.overflow and overflow, self._disk_error) if fault]
        reporter.report(
            {"pending": len(notifier.ledger.list_pending()), "sent": self._sent},
            "; ".join([reason, *faults]),
            healthy=not faults,
            problem=problem,
        )

    async def _respond(self, digest: bytes) -> bytes:
        return msgspec.msgpack.encode(self._notifier.describe(digest.decode(errors="replace")))

    async def _poll_voters(self) -> None:
        next_poll_at = self._clock.now()
        while True:
            await self._clock.sleep(POLL_INTERVAL_S)
            status = self._views.status
            if status is None:
                continue
            is_voter = status.node_id in status.voters
            if not is_voter and self._clock.now() < next_poll_at:
                continue
            next_poll_at = self._clock.now() + NON_VOTER_POLL_INTERVAL_S
            declined = set[str]()
            with self._clock.move_on_after(POLL_TIMEOUT_S):
                async with trio.open_nursery() as nursery:
                    for voter in set(status.voters) - {status.node_id}:
                        nursery.start_soon(self._poll_voter, voter, declined)
            self._no_voter_sends = bool(declined) and declined == set(status.voters)

    async def _poll_voter(self, voter: str, declined: set[str]) -> None:
        """Poll a voter, and add it to `declined` if it has no webhook or is too old to use one."""
        try:
            body = await self._queries.request(
                voter, TOPIC, self._notifier.ledger.digest().encode()
            )
            response = msgpack_decoder(Candidacy).decode(body)
        except (RequestError, msgspec.DecodeError, UnicodeDecodeError) as error:
            log.debug("cannot poll a voter", voter=voter, reason=str(error))
            if isinstance(error, RequestError) and error.code == TOO_OLD:
                declined.add(voter)
            return
        self._notifier.record_peer(voter, response, self._clock.now())
        if not response.has_webhook:
            declined.add(voter)

    async def _deliver(self) -> None:
        while True:
            await self._clock.sleep(UPDATE_INTERVAL_S)
            batch = self._notifier.next_batch(self._clock.now())
            status = self._views.status
            if not batch or status is None:
                continue
            try:
                await self._post(encode_notification(batch, status.cluster, status.node_id))
            except WebhookError as error:
                self._delivery_error = str(error)
                self._notifier.record_failure(self._clock.now(), error.retry_after_s)
                log.warning("webhook delivery failed", reason=str(error), alerts=len(batch))
            else:
                self._sent += 1
                self._notifier.record_delivery(batch)
                log.info("webhook notification sent", alerts=len(batch))

    async def _load_ledger(self) -> None:
        try:
            content = await self._blocking(partial(read_bounded, self._path, MIB))
            self._notifier.ledger.merge(json_decoder(tuple[Alert, ...]).decode(content))
        except FileNotFoundError:
            return
        except (OSError, ValueError, RecursionError, msgspec.DecodeError) as error:
            log.warning(f"cannot read {LEDGER_FILE}; alerts may be repeated", reason=str(error))
        self._saved_digest = self._notifier.ledger.digest()

    async def _keep_ledger_saved(self) -> None:
        """Save changes in a separate task, so that a full or hung disk cannot delay alerts."""
        while True:
            await self._clock.sleep(UPDATE_INTERVAL_S)
            digest = self._notifier.ledger.digest()
            if digest == self._saved_digest:
                continue
            content = msgspec.json.encode(self._notifier.ledger.list_all())
            try:
                await self._blocking(partial(write_private_file, self._path, content))
            except OSError as error:
                self._disk_error = f"cannot write {LEDGER_FILE}: {error.strerror}"
            else:
                self._saved_digest = digest
                self._disk_error = ""
