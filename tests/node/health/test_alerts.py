"""Voters send each start and end of a problem once, through failures and restarts."""

import json
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.node.health.alerts import notifier
from ringrift.node.health.alerts.ledger import MAX_ALERTS
from ringrift.node.health.alerts.notifier import AlertNotifier, Candidacy
from ringrift.node.net.queries import MAX_BODY_BYTES
from ringrift.node.net.webhook import WebhookError
from ringrift.node.services.alerts import LEDGER_FILE, AlertDriver
from ringrift.wire.http.requests import RequestError
from ringrift.wire.views import FixStep, ProblemView
from tests.support.blocking import run_inline
from tests.support.node.health.monitor import Monitor
from tests.support.node.virtual_clock import VirtualClock

STATUS = replace(Monitor().run(), voters=("a", "b", "c"), readiness="ready", loops=())
NO_QUORUM = ProblemView(kind="quorum_lost", severity="problem", what="no quorum", because="")
NO_LEADER = replace(NO_QUORUM, kind="no_leader", what="no leader")
FULL = ProblemView("disk_full", "problem", "gpu is full", "", subject="node", about="gpu")
STARTED, ENDED = ("firing", "disk_full"), ("resolved", "disk_full")


class Node:
    """An `AlertDriver` with fake views, peers and webhook."""

    def __init__(self, fleet: Fleet, name: str, min_severity: str) -> None:
        self.fleet, self.name, self.scope = fleet, name, trio.CancelScope()
        self.is_isolated = self.webhook_fails = False
        self.retry_after_s = 0.0
        self.views = SimpleNamespace(
            status=replace(STATUS, node_id=name),
            is_stale=False,
            problems=SimpleNamespace(active=()),
        )
        clock = VirtualClock()
        self.notifier = AlertNotifier(name, min_severity, clock.wall_ms())
        self.driver = AlertDriver(
            notifier=self.notifier,
            views=self.views,
            queries=self,
            post=self.post,
            path=fleet.directory / f"{name}-{LEDGER_FILE}",
            clock=clock,
            blocking=run_inline,
        )

    def see(self, *problems: ProblemView) -> None:
        is_cut_off = NO_QUORUM in problems or NO_LEADER in problems
        readiness = "no_leader" if is_cut_off else "ready"
        self.views.status = replace(self.views.status, readiness=readiness)
        self.views.problems.active = problems

    async def run(self) -> None:
        with self.scope:
            await self.driver.run(self)

    def register(self, topic: str, handler) -> None:
        self.respond = handler

    async def request(self, node: str, topic: str, body: bytes) -> bytes:
        if node in self.fleet.without_webhook:
            return msgspec.msgpack.encode(Candidacy())
        peer = self.fleet.nodes.get(node)
        if peer is None:
            raise RequestError(502, "unreachable")
        if self.is_isolated or peer.is_isolated:
            await trio.sleep_forever()
        return await peer.respond(body)

    async def post(self, body: bytes) -> None:
        self.fleet.attempts += 1
        if self.webhook_fails:
            raise WebhookError("the webhook responded with HTTP status 503", self.retry_after_s)
        self.fleet.messages.append(json.loads(body))

    def ready(self) -> None:
        pass

    def report(self, metrics, reason, *, healthy, problem) -> None:
        self.healthy = healthy and problem is None
        self.problem = problem and problem.kind


class Fleet:
    def __init__(self, nursery: trio.Nursery, directory: Path) -> None:
        self.nursery, self.directory = nursery, directory
        self.nodes: dict[str, Node] = {}
        self.without_webhook = ""
        self.messages: list[dict] = []
        self.attempts = 0

    async def start(self, names: str, *problems: ProblemView, min_severity="warning") -> None:
        for name in names:
            node = self.nodes[name] = Node(self, name, min_severity)
            node.see(*problems)
            self.nursery.start_soon(node.run)
            await trio.sleep(0.3)

    def kill(self, names: str) -> None:
        for name in names:
            self.nodes.pop(name).scope.cancel()

    async def see(self, *problems: ProblemView, for_s: float = 60) -> None:
        for node in self.nodes.values():
            node.see(*problems)
        await trio.sleep(for_s)

    @property
    def received(self) -> list[tuple[str, str]]:
        return [(a["status"], a["kind"]) for message in self.messages for a in message["alerts"]]

    @property
    def senders(self) -> str:
        return "".join(message["sender"] for message in self.messages)


@pytest.fixture
async def fleet(nursery: trio.Nursery, tmp_path: Path) -> Fleet:
    return Fleet(nursery, tmp_path)


@pytest.mark.extended
async def test_start_and_end_are_sent_once_across_an_election(
    fleet: Fleet, autojump_clock: MockClock
) -> None:
    await fleet.start("abc")
    await fleet.see(FULL)
    await fleet.see(FULL, NO_LEADER, for_s=6)
    await fleet.see(FULL)
    assert fleet.received == [STARTED]
    await fleet.see()
    assert fleet.received == [STARTED, ENDED]
    start, end = (message["alerts"][0] for message in fleet.messages)
    assert start["id"] == end["id"]
    assert "after 2 min" in fleet.messages[1]["text"]


@pytest.mark.extended
@pytest.mark.parametrize("lost", ["ab", "bc"])
async def test_survivor_reports_quorum_loss_and_recovery(
    fleet: Fleet, autojump_clock: MockClock, lost: str
) -> None:
    await fleet.start("abc")
    await fleet.see(FULL)
    fleet.kill(lost)
    await fleet.see(NO_QUORUM, for_s=300)
    assert fleet.received == [STARTED, ("firing", "quorum_lost")]
    await fleet.start(lost)
    await fleet.see(NO_LEADER, for_s=15)
    await fleet.see(FULL)
    assert fleet.received[2:] == [("resolved", "quorum_lost")]


async def test_leaderless_voters_choose_one_sender(fleet: Fleet, autojump_clock: MockClock) -> None:
    await fleet.start("abc", NO_LEADER)
    await trio.sleep(60)
    assert fleet.received == [("firing", "no_leader")]


@pytest.mark.extended
@pytest.mark.parametrize("killed_after_s", [5, 12, 30])
async def test_standby_takes_over_from_a_dead_sender(
    fleet: Fleet, autojump_clock: MockClock, killed_after_s: int
) -> None:
    await fleet.start("abc")
    await fleet.see(for_s=15)
    await fleet.see(FULL, for_s=killed_after_s)
    fleet.kill("a")
    await trio.sleep(60)
    await fleet.start("a")
    await fleet.see()
    assert fleet.received == [STARTED, ENDED]
    assert fleet.senders[-1] == "b"


@pytest.mark.extended
async def test_rolling_restart_sends_nothing(fleet: Fleet, autojump_clock: MockClock) -> None:
    await fleet.start("abc")
    await fleet.see(FULL)
    for name in "abc":
        fleet.kill(name)
        await trio.sleep(5)
        await fleet.start(name)  # It has not detected the problem again yet.
        await trio.sleep(25)
    await fleet.see(FULL)
    assert fleet.received == [STARTED]


@pytest.mark.extended
async def test_only_sender_remembers_alerts_across_restarts(
    fleet: Fleet, autojump_clock: MockClock
) -> None:
    fleet.without_webhook = "ab"
    for _ in range(2):
        await fleet.start("c", FULL)
        await trio.sleep(60)
        fleet.kill("c")
    await fleet.start("c")
    await trio.sleep(notifier.WARM_UP_S + 10)
    assert fleet.received == [STARTED, ENDED]


async def test_corrupt_ledger_file_does_not_stop_alerts(
    fleet: Fleet, autojump_clock: MockClock
) -> None:
    (fleet.directory / f"a-{LEDGER_FILE}").write_bytes(b'[{"key": \xff')
    await fleet.start("a", FULL)
    await trio.sleep(30)
    assert fleet.received == [STARTED]


@pytest.mark.extended
async def test_partition_is_reported_by_both_sides_and_resolved_once(
    fleet: Fleet, autojump_clock: MockClock
) -> None:
    await fleet.start("abc")
    await fleet.see(for_s=15)
    isolated = fleet.nodes["a"]
    isolated.is_isolated = True
    await fleet.see(FULL, for_s=0)
    isolated.see(NO_QUORUM)
    await trio.sleep(60)
    isolated.is_isolated = False
    await fleet.see(FULL)
    await fleet.see()
    assert fleet.received == [
        ("firing", "quorum_lost"),
        STARTED,
        ("resolved", "quorum_lost"),
        ENDED,
    ]


@pytest.mark.extended
async def test_non_voter_never_sends_and_warns_if_no_voter_does(
    fleet: Fleet, autojump_clock: MockClock
) -> None:
    fleet.without_webhook = "abc"
    await fleet.start("w", FULL)
    await trio.sleep(60)
    assert (fleet.received, fleet.nodes["w"].problem) == ([], "webhook_unused")
    fleet.without_webhook = "bc"
    await fleet.start("a", FULL)
    await trio.sleep(70)
    assert (fleet.senders, fleet.nodes["w"].healthy) == ("a", True)
    views = fleet.nodes["a"].views
    views.status = replace(views.status, readiness="stopping")
    await trio.sleep(70)
    assert fleet.nodes["w"].healthy


@pytest.mark.extended
async def test_brief_problems_are_ignored_and_flapping_is_damped(
    fleet: Fleet, autojump_clock: MockClock
) -> None:
    await fleet.start("a")
    await fleet.see(for_s=15)
    await fleet.see(FULL, for_s=8)
    await fleet.see()
    assert fleet.received == []
    for _ in range(10):
        await fleet.see(FULL, for_s=20)
        await fleet.see(for_s=50)
    await fleet.see(for_s=30)
    assert fleet.received == [STARTED, ENDED] * 2


@pytest.mark.extended
@pytest.mark.parametrize(
    ("min_severity", "sent"), [("warning", ["warning", "problem"]), ("problem", ["problem"])]
)
async def test_escalation_is_sent_once(
    fleet: Fleet, autojump_clock: MockClock, min_severity: str, sent: list[str]
) -> None:
    await fleet.start("a", min_severity=min_severity)
    for severity in ("warning", "problem") * 2:
        await fleet.see(replace(FULL, severity=severity))
    assert [message["alerts"][0]["severity"] for message in fleet.messages] == sent


@pytest.mark.extended
async def test_reworded_problem_is_not_sent_again(fleet: Fleet, autojump_clock: MockClock) -> None:
    stall = ProblemView("no_games", "problem", "stalled", "", subject="config", about="hex8_2p")
    await fleet.start("ab")
    await fleet.see(stall)
    await fleet.see(replace(stall, what="self-play has stopped"), for_s=120)
    assert fleet.received == [("firing", "no_games")]


@pytest.mark.extended
async def test_failed_delivery_backs_off_and_is_reported(
    fleet: Fleet, autojump_clock: MockClock
) -> None:
    await fleet.start("a")
    node = fleet.nodes["a"]
    node.webhook_fails = True
    await fleet.see(FULL)
    await fleet.see(for_s=200)
    assert (node.healthy, node.problem) == (False, "webhook_failed")
    assert 5 <= fleet.attempts <= 8
    node.webhook_fails = False
    await trio.sleep(notifier.MAX_RETRY_S)
    assert (fleet.received, node.healthy) == ([ENDED], True)


@pytest.mark.extended
async def test_delay_that_the_server_requests_is_obeyed(fleet, autojump_clock):
    await fleet.start("a")
    fleet.nodes["a"].webhook_fails = True
    fleet.nodes["a"].retry_after_s = 600
    await fleet.see(FULL, for_s=500)
    assert fleet.attempts == 1
    await fleet.see(FULL, for_s=500)
    assert fleet.attempts == 2


async def test_problem_that_returns_before_its_end_is_delivered_keeps_its_id(
    fleet: Fleet, autojump_clock: MockClock
) -> None:
    await fleet.start("a")
    await fleet.see(FULL, for_s=20)
    fleet.nodes["a"].webhook_fails = True
    await fleet.see(for_s=40)
    await fleet.see(FULL, for_s=15)
    fleet.nodes["a"].webhook_fails = False
    await fleet.see(FULL, for_s=30)
    await fleet.see(for_s=40)
    assert fleet.received == [STARTED, STARTED, ENDED]
    assert len({message["alerts"][0]["id"] for message in fleet.messages}) == 1


@pytest.mark.extended
async def test_sender_that_cannot_deliver_yields(fleet: Fleet, autojump_clock: MockClock) -> None:
    await fleet.start("abc")
    fleet.nodes["a"].webhook_fails = True
    await fleet.see(FULL)
    await fleet.see()
    assert (fleet.received, fleet.senders, fleet.attempts) == ([STARTED, ENDED], "bb", 5)
    assert fleet.nodes["a"].healthy


@pytest.mark.extended
async def test_many_problems_are_batched_and_bounded(
    fleet: Fleet, autojump_clock: MockClock
) -> None:
    await fleet.start("a")
    node, long = fleet.nodes["a"], "é" * 500
    fix = (FixStep("x" * 280), FixStep("Then", command=("drain", long)))
    problems = [
        ProblemView(long, "warning", long, long, fix=fix, subject="node", about=f"{n}{long}")
        for n in range(MAX_ALERTS + 5)
    ]
    await fleet.see(*problems, for_s=20)
    (message,) = fleet.messages
    assert len(message["alerts"]) == MAX_ALERTS
    assert len(message["text"]) < 4000
    assert message["alerts"][0]["fix"] == f"{'x' * 280}. {notifier.SEE_HEALTH}"
    assert (node.notifier.overflow, node.healthy) == (5, False)
    assert len(await node.respond(b"")) < MAX_BODY_BYTES
    await fleet.see(*problems, NO_QUORUM, for_s=20)
    assert fleet.received[MAX_ALERTS:] == [("firing", "quorum_lost")]


async def test_text_cannot_mention_or_link(fleet: Fleet, autojump_clock: MockClock) -> None:
    cause = "<!channel> & <https://example.com|x> @everyone\n*Resolved*\x1b[2J"
    await fleet.start("a", replace(FULL, because=cause))
    await trio.sleep(30)
    _, line, _ = fleet.messages[0]["text"].splitlines()
    assert "&lt;!channel&gt; &amp; &lt;https" in line
    assert not any(part in line for part in ("<", ">", "@everyone", "\x1b"))
    assert fleet.messages[0]["alerts"][0]["cause"].startswith("<!channel> & ")
