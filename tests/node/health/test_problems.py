"""Each problem is reported once, with its cause and fix, and identically by every node."""

import dataclasses

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Abilities
from ringrift.cluster.state.models import Verdict
from ringrift.node.health.observed import Observation
from ringrift.node.health.problems import ProblemTracker, find_problems, merge_by_cause
from ringrift.node.health.scan import Scan
from ringrift.node.membership.swim import MemberStatus
from ringrift.wire.peer import SoftState
from ringrift.wire.views import ProblemView
from tests.support.cluster.state.cluster import CONFIG, Ledger, make_boot, sha, training
from tests.support.node.health.observations import cluster, observed

HOUR_MS = 3_600_000
TAKEOVER = "other nodes take over its work where they can"


def list_problems(ledger: Ledger, seen: Observation, quiet_s: float = 0.0) -> list[ProblemView]:
    scan = Scan(ledger.state, seen, {CONFIG: quiet_s})
    return merge_by_cause(scan, find_problems(scan))


def problems_by_kind(
    ledger: Ledger, seen: Observation, quiet_s: float = 0.0
) -> dict[str, ProblemView]:
    return {problem.kind: problem for problem in list_problems(ledger, seen, quiet_s)}


def test_healthy_cluster_has_no_problems() -> None:
    ledger = cluster("a", "b")
    ledger.add()
    assert problems_by_kind(ledger, observed()) == {}


def test_quorum_loss_names_missing_voters_and_hides_other_problems() -> None:
    soft = {"a": SoftState(sick_loops=("gossip",)), "n": SoftState(disk_free_bytes=5)}
    (found,) = list_problems(cluster("a", "b"), observed(("a", "b", "x"), soft, leader=None))
    assert (found.kind, found.severity) == ("quorum_lost", "problem")
    assert found.because == "a and b are unreachable; quorum is 2 of 3 voters"
    assert [step.node for step in found.fix if step.command == ("node",)] == ["a", "b"]


def test_missing_leader_with_a_quorum_is_reported_as_no_leader() -> None:
    (found,) = list_problems(cluster("a", "b"), observed(("a",), leader=None))
    assert found.kind == "no_leader"


def test_unreachable_node_is_a_warning_unless_quorum_is_at_risk() -> None:
    three, five = cluster("a", "b"), cluster("a", "b", "d", "e")
    assert problems_by_kind(three, observed(("x",)))["node_away"].severity == "warning"
    found = problems_by_kind(three, observed(("a",)))["node_away"]
    assert (found.severity, found.about, found.since_s) == ("problem", "a", 60.0)
    assert found.so == "2 of 3 voters are up, which tolerates no more failures"
    found = problems_by_kind(five, observed(("a",)))["node_away"]
    assert found.severity == "warning"
    assert found.so == "4 of 5 voters are up, which tolerates 1 more failure"


def test_unreachable_ephemeral_node_is_ignored() -> None:
    ledger = cluster("a", "b")
    boot = replace(make_boot(), ephemeral=True)
    ledger.do(c.JoinMember(node="spot", name="spot", boot_record=boot))
    assert problems_by_kind(ledger, observed(("spot",))) == {}


def test_permanent_failure_is_reported_until_its_retry_is_claimed() -> None:
    ledger = cluster("a", "b")
    item = ledger.add(attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="no memory"))
    found = problems_by_kind(ledger, observed())["work_failed"]
    assert found.what == f"self-play is stalled for {CONFIG}"
    assert found.because == f"selfplay #{item} failed permanently: no memory"
    assert found.fix[0].command == ("work", "retry", str(item))
    assert found.remedy is not None
    soft = {"n": SoftState(sick_loops=("worker",)), "x": SoftState(sick_loops=("worker",))}
    (loops,) = [
        entry for entry in list_problems(ledger, observed(soft=soft)) if entry.kind == "loop_fails"
    ]
    assert loops.about == "x"  # The worker failure on "n" is reported with the failed item.
    again = ledger.do(c.RetryWork(item=item, by="n")).item
    found = problems_by_kind(ledger, observed())["work_failed"]
    assert f"#{again}" in found.fix[0].text and found.remedy is None
    claim = ledger.claim().claim
    assert problems_by_kind(ledger, observed()) == {}
    ledger.do(c.FailWork(item=again, claim=claim, reason="no memory"))
    found = problems_by_kind(ledger, observed())["work_failed"]  # Another retry would fail too.
    assert (found.fix[0].command, found.remedy) == (("logs", "--job", str(again)), None)


def test_failure_takes_precedence_over_its_blocked_retry() -> None:
    ledger = cluster("a", "b")
    item = ledger.add(attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="no memory"))
    ledger.do(c.RetryWork(item=item, by="n"))
    for node in ("n", "a", "b", "x"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    (found,) = list_problems(ledger, observed())
    assert found.because == f"selfplay #{item} failed permanently: no memory"
    assert found.so == "no node can run it: a (and 3 more) is drained"


def test_unschedulable_work_counts_nodes_by_reason() -> None:
    ledger = cluster("a", "b")
    abilities = Abilities(kinds=("selfplay",), slots=1, cores=1, memory_bytes=1)
    for node in ("n", "x"):
        boot = replace(make_boot(boot=2), abilities=abilities)
        ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
    ledger.register(1)
    ledger.do(c.SetNodeMode(node="a", mode="draining", by="n"))
    item = ledger.add(training((sha(1),)))
    assert problems_by_kind(ledger, observed()) == {}
    found = problems_by_kind(ledger, observed(("b",)))["nobody_can"]
    assert found.what == f"training is stalled for {CONFIG}"
    assert found.because == (
        "no node can run it: a is drained, b is unreachable, n (and 1 more) does not run training"
    )
    assert (found.about, found.fix[0].command) == (str(item), ("undrain", "a"))


def test_work_blocked_by_an_unreachable_node_is_merged_into_its_problem() -> None:
    ledger = cluster("a", "b")
    abilities = Abilities(kinds=("selfplay",), slots=1, cores=1, memory_bytes=1)
    for node in ("n", "a", "b"):
        boot = replace(make_boot(boot=2), abilities=abilities)
        ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
    (found,) = list_problems(ledger, observed(("x",)))
    assert (found.severity, found.so) == ("warning", TAKEOVER)
    ledger.register(1)
    ledger.add(training((sha(1),)))
    (found,) = list_problems(ledger, observed(("x",)))
    assert (found.what, found.severity) == ("x is unreachable", "problem")
    stuck = (
        f"training is stalled for {CONFIG}: no node can run it: "
        "x is unreachable, a (and 2 more) does not run training"
    )
    assert found.so == f"{TAKEOVER}; {stuck}"
    (found,) = (each for each in list_problems(ledger, observed(("a", "x"))) if each.about == "a")
    assert found.so == "2 of 3 voters are up, which tolerates no more failures"


FLOOR = "disk: 5.0 GB free, 10.0 GB needed"
DRAINS = tuple((kind, "draining") for kind in ("selfplay", "training", "evaluation"))


@pytest.mark.parametrize(
    ("soft", "severity", "expected"),
    [
        (SoftState(disk_free_bytes=1_200_000_000), "problem", "1.2 GB free"),
        (SoftState(hindered=(("selfplay", FLOOR),)), "warning", "5.0 GB free, 10.0 GB needed"),
        (SoftState(disk_free_bytes=1_200_000_000, hindered=DRAINS), "problem", "1.2 GB free"),
        (
            SoftState(
                disk_free_bytes=5_000_000_000, hindered=tuple((it, FLOOR) for it, _ in DRAINS)
            ),
            "problem",
            "5.0 GB free, 10.0 GB needed",
        ),
        (SoftState(loop_lag_ms=900.0), "warning", "blocked for 900 ms"),
        (SoftState(memory_tier="WARNING", memory_percent=72.0), "warning", "72%"),
        (SoftState(memory_tier="EMERGENCY", memory_percent=95.0), "problem", "95%"),
    ],
)
def test_resource_shortage_is_reported_for_local_and_remote_nodes(
    soft: SoftState, severity: str, expected: str
) -> None:
    for node in ("n", "x"):
        (found,) = list_problems(cluster("a", "b"), observed(soft={node: soft}))
        assert (found.severity, found.about) == (severity, node)
        assert expected in found.because


def test_disk_check_respects_the_nodes_own_threshold() -> None:
    soft = SoftState(disk_free_bytes=1_200_000_000, hindered=(), loop_lag_ms=5.0)
    assert list_problems(cluster("a", "b"), observed(soft={"x": soft})) == []


def test_persistent_warning_escalates_to_a_problem() -> None:
    tracker, state = ProblemTracker(), cluster("a", "b").state
    failing = observed(soft={"x": SoftState(sick_loops=("backup",))})
    found = [tracker.update(state, failing, now) for now in (0.0, 20.0, 1_000.0, 1_800.0)]
    assert [[each.severity for each in report] for report in found] == [
        [], ["warning"], ["warning"], ["problem"],
    ]  # fmt: skip


def test_selfplay_deadline_follows_the_usual_interval() -> None:
    ledger = cluster("a", "b")
    assert problems_by_kind(ledger, observed(), 7_199.0) == {}
    assert (
        problems_by_kind(ledger, observed(), 7_201.0)["no_games"].so == ""
    )  # There is no history yet.
    for number in range(1, 11):
        ledger.clock_offset_ms += 60_000
        ledger.register(number)
    assert problems_by_kind(ledger, observed(), 599.0) == {}
    found = problems_by_kind(ledger, observed(), 601.0)["no_games"]
    assert found.so == "games usually arrive every 1 min"
    assert found.since_s == 601.0
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert problems_by_kind(ledger, observed(), 9_999.0) == {}


def test_stall_timer_runs_only_while_selfplay_is_possible() -> None:
    ledger, tracker = cluster("a", "b"), ProblemTracker()
    down, here = observed(("a", "b", "x")), observed()
    ledger.register(1)
    for node in ("n", "a", "b"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    assert not any(entry.kind == "no_games" for entry in tracker.update(ledger.state, down, 10.0))
    assert not any(
        entry.kind == "no_games" for entry in tracker.update(ledger.state, down, 90_000.0)
    )
    # "x" can now run self-play. The earlier idle time does not count.
    assert not any(
        entry.kind == "no_games" for entry in tracker.update(ledger.state, here, 90_001.0)
    )
    assert any(entry.kind == "no_games" for entry in tracker.update(ledger.state, here, 99_999.0))


def test_unscheduled_configuration_is_not_overdue() -> None:
    ledger, tracker = cluster("a", "b"), ProblemTracker()
    ledger.do(c.SetConfigMode(config="hex8_3p", mode="active", by="n"))
    ledger.add()
    assert not tracker.update(ledger.state, observed(), 10.0)
    (late,) = tracker.update(ledger.state, observed(), 9_000.0)
    assert (late.kind, late.about) == ("no_games", CONFIG)


class BusySlot:
    """A node that plays `hex8_3p` while an item of `CONFIG`, with a deadline of 600 s, waits."""

    def __init__(self) -> None:
        self.ledger = cluster("a", "b")
        self.tracker = ProblemTracker()
        self.now_s = 0
        for number in range(1, 11):
            self.ledger.register(number)
        self.ledger.do(c.SetConfigMode(config="hex8_3p", mode="active", by="n"))
        self.ledger.add(config="hex8_3p")
        self.ledger.claim()
        self.queued_at_ms = self.ledger.state.work.rows[self.ledger.add()].queued_at_ms

    def wait(self, seconds: int) -> set[str]:
        """Return the kinds of problems that appear in the next seconds."""
        found = set()
        for _ in range(seconds // 10):
            self.now_s += 10
            seen = observed(now_ms=self.queued_at_ms + 1000 * self.now_s)
            found |= {
                each.kind for each in self.tracker.update(self.ledger.state, seen, self.now_s)
            }
        return found


def test_waiting_behind_other_selfplay_does_not_count_as_a_stall() -> None:
    slot = BusySlot()
    assert slot.wait(1_800) == set()
    slot.ledger.claim(node="x")
    assert slot.wait(590) == set()
    assert slot.wait(30) == {"no_games"}


def test_selfplay_that_waits_an_hour_behind_other_selfplay_is_reported() -> None:
    slot = BusySlot()
    assert slot.wait(3_590) == set()
    assert slot.wait(100) == {"work_waits"}


def test_selfplay_may_wait_for_a_long_training_job() -> None:
    ledger = cluster("a", "b")
    ledger.register(1)
    ledger.add(training((sha(1),)))
    ledger.claim()
    ledger.add()
    found = list_problems(ledger, observed(now_ms=2 * HOUR_MS))
    assert [each.key for each in found] == [f"training:{CONFIG}"]


def test_new_games_clear_a_selfplay_failure() -> None:
    ledger = cluster("a", "b")
    item = ledger.add(attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="no memory"))
    assert "work_failed" in problems_by_kind(ledger, observed())
    ledger.register(1)
    assert problems_by_kind(ledger, observed()) == {}


def test_stalls_with_the_same_cause_are_merged() -> None:
    ledger = cluster("a", "b")
    for config in (CONFIG, "square8_2p", "square8_3p"):
        ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
        ledger.add(config=config)
    for node in ("n", "a", "b", "x"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    (found,) = list_problems(ledger, observed())
    assert (found.what, found.severity) == (
        f"self-play is stalled for {CONFIG} and 2 others",
        "warning",
    )


def test_item_pinned_to_an_unreachable_node_does_not_stall_other_work() -> None:
    ledger = cluster("a", "b")
    ledger.add(target="x")
    assert "self-play is stalled" in problems_by_kind(ledger, observed(("x",)))["node_away"].so
    ledger.add()
    assert problems_by_kind(ledger, observed(("x",)))["node_away"].so == TAKEOVER


def test_plateau_is_reported_after_a_day_of_rejections() -> None:
    ledger, day_ms = cluster("a", "b"), 24 * HOUR_MS
    champion = ledger.publish(20)
    ledger.do(c.SetChampion(config=CONFIG, model=champion, reason="first", by="n"))
    verdict = Verdict("rejected", champion, (), "not better")
    for number in range(21, 26):
        assert "no_stronger" not in problems_by_kind(ledger, observed(now_ms=2 * day_ms))
        model = ledger.publish(number)
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=verdict))
    found = problems_by_kind(ledger, observed(now_ms=2 * day_ms))["no_stronger"]
    assert found.because == "5 candidates failed to beat generation 1"
    assert "no_stronger" not in problems_by_kind(ledger, observed(now_ms=day_ms // 2))
    ledger.do(c.SetChampion(config=CONFIG, model=sha(22), reason="another", by="n"))
    assert "no_stronger" not in problems_by_kind(ledger, observed(now_ms=2 * day_ms))


def test_node_without_contact_is_unreachable_after_a_minute() -> None:
    ledger = cluster("a", "b")
    for unheard_s, missed in ((59.0, False), (61.0, True)):
        seen = dataclasses.replace(observed(), standings={"a": MemberStatus("unknown", unheard_s)})
        assert ("node_away" in problems_by_kind(ledger, seen)) == missed


def test_replication_failure_is_ignored_while_a_node_is_down() -> None:
    soft = {"x": SoftState(sick_loops=("copies", "backup"))}
    alone = list_problems(cluster("a", "b"), observed(soft=soft))
    assert [each.loops for each in alone] == [("copies",), ("backup",)]
    found = list_problems(cluster("a", "b"), observed(("a",), soft))
    assert {(each.kind, each.loops) for each in found} == {
        ("node_away", ()),
        ("loop_fails", ("backup",)),
    }


def test_block_reasons_from_nodes_appear_in_the_cause() -> None:
    ledger, reasons = cluster("a", "b"), (("selfplay", "quarantine: state diverged"),)
    ledger.add()
    soft = {node: SoftState(hindered=reasons) for node in ("n", "a", "b", "x")}
    found = problems_by_kind(ledger, observed(soft=soft))["nobody_can"]
    assert (
        found.because
        == "no node can run it: a (and 3 more) is blocked (quarantine: state diverged)"
    )
    assert "nobody_can" not in problems_by_kind(ledger, observed(soft=soft | {"x": SoftState()}))


def test_selfplay_blocked_by_low_memory_is_merged_into_node_problems() -> None:
    ledger, reasons = cluster("a", "b"), (("selfplay", "memory: WARNING"),)
    short = SoftState(hindered=reasons, memory_tier="WARNING", memory_percent=72.0)
    ledger.add()
    found = list_problems(ledger, observed(soft=dict.fromkeys(("n", "a", "b", "x"), short)))
    assert {(each.kind, each.severity) for each in found} == {("memory_short", "problem")}
    assert found[0].so == (
        f"it starts no new self-play; self-play is stalled for {CONFIG}: no node can run it: "
        "a (and 3 more) is blocked (memory: WARNING)"
    )


def test_report_delay_restarts_after_a_problem_clears() -> None:
    state, seen = cluster("a", "b").state, observed(("a",), leader=None)
    tracker = ProblemTracker()
    assert tracker.update(state, seen, 100.0) == ()
    (found,) = tracker.update(state, seen, 106.0)
    assert found.since_s == 6.0
    assert tracker.update(state, observed(), 107.0) == ()
    assert tracker.update(state, seen, 108.0) == ()


def test_problems_keep_their_age_across_an_election() -> None:
    ledger, tracker = cluster("a", "b"), ProblemTracker()
    ledger.add()
    for node in ("n", "a", "b", "x"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    with_leader, leaderless = observed(), observed(leader=None)
    assert tracker.update(ledger.state, with_leader, 0.0) == ()
    (drained,) = tracker.update(ledger.state, with_leader, 60.0)
    assert drained.kind == "nobody_can"
    assert tracker.update(ledger.state, leaderless, 61.0) == (
        drained,
    )  # an election takes a moment
    (outage,) = tracker.update(ledger.state, leaderless, 70.0)
    assert outage.kind == "no_leader"
    (again,) = tracker.update(ledger.state, with_leader, 80.0)
    assert (again.what, again.since_s) == (drained.what, 80.0)


def test_timers_pause_while_there_is_no_leader() -> None:
    ledger, tracker = cluster("a", "b"), ProblemTracker()
    soft = {"x": SoftState(sick_loops=("backup",))}
    tracker.update(ledger.state, observed(), 0.0)
    tracker.update(ledger.state, observed(soft=soft), 100.0)
    for now in range(101, 9_000, 100):
        (lost,) = tracker.update(ledger.state, observed(("a", "b"), soft, leader=None), now)
        assert lost.kind == "quorum_lost"
    assert tracker.update(ledger.state, observed(soft=soft), 9_001.0) == ()
    (fails,) = tracker.update(ledger.state, observed(soft=soft), 9_020.0)
    assert (fails.kind, fails.since_s) == ("loop_fails", pytest.approx(20.0, abs=2.0))


def test_leader_without_a_majority_reports_quorum_loss() -> None:
    (found,) = list_problems(cluster("a", "b"), observed(("a", "b"), leader="n"))
    assert found.kind == "quorum_lost"


def test_liveness_change_triggers_an_immediate_scan() -> None:
    state, tracker = cluster("a", "b").state, ProblemTracker()
    assert tracker.update(state, observed(), 100.0) == ()
    (found,) = tracker.update(state, observed(("a",)), 100.1)
    assert found.kind == "node_away"
    assert tracker.update(state, observed(), 100.2) == ()


def test_problems_are_sorted_by_severity_then_age() -> None:
    seen = observed(("a", "x"), {"n": SoftState(disk_free_bytes=1)})
    seen = dataclasses.replace(
        seen, standings=dict(seen.standings) | {"a": MemberStatus("dead", 9.0)}
    )
    tracker = ProblemTracker().update(cluster("a", "b").state, seen, 1.0)
    assert [(each.severity, each.about) for each in tracker] == [
        ("problem", "a"), ("problem", "n"), ("warning", "x"),
    ]  # fmt: skip


def test_flapping_clears_after_an_hour() -> None:
    state, tracker = cluster("a", "b").state, ProblemTracker()
    for minute in (0, 10, 20):
        kinds = {each.kind for each in tracker.update(state, observed(("a",)), 60.0 * minute)}
        assert kinds == {"node_away"}
        tracker.update(state, observed(), 60.0 * minute + 30)
    (found,) = tracker.update(state, observed(), 1_400.0)
    assert (found.kind, found.about) == ("node_flaps", "a")
    assert found.because == "it was unreachable 3 times within an hour"
    assert tracker.update(state, observed(), 3_700.0) == ()


def test_announced_stops_are_not_flapping() -> None:
    state, tracker = cluster("a", "b").state, ProblemTracker()
    stopped = dataclasses.replace(observed(("a",)), stopped=frozenset("a"))
    for minute in range(3):
        assert [each.kind for each in tracker.update(state, stopped, 60.0 * minute)] == [
            "node_away"
        ]
        assert tracker.update(state, observed(), 60.0 * minute + 30) == ()


def test_flapping_is_merged_into_a_current_outage() -> None:
    state, tracker = cluster("a", "b").state, ProblemTracker()
    for minute in range(3):
        (found,) = tracker.update(state, observed(("a",)), 60.0 * minute)
        tracker.update(state, observed(), 60.0 * minute + 30)
    assert found.kind == "node_away" and "a is flapping" in found.so


def test_partitioned_node_does_not_report_peers_as_flapping() -> None:
    state, tracker = cluster("a", "b").state, ProblemTracker()
    for minute in range(0, 50, 10):
        tracker.update(state, observed(("a",)), 60.0 * minute)
        tracker.update(state, observed(("a", "b"), leader=None), 60.0 * minute + 5)
        assert tracker.update(state, observed(), 60.0 * minute + 60) == ()


def test_stall_keeps_its_age_when_another_configuration_stalls() -> None:
    ledger, tracker = cluster("a", "b"), ProblemTracker()
    for node in ("n", "a", "b", "x"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    ledger.add()
    for at in range(0, 300, 10):
        if at == 120:
            ledger.do(c.SetConfigMode(config="square8_2p", mode="active", by="n"))
            ledger.add(config="square8_2p")
        found = tracker.update(ledger.state, observed(), float(at))
        assert [each.kind for each in found] == ["nobody_can"] * (at >= 60)
    assert found[0].what == f"self-play is stalled for {CONFIG} and square8_2p"
    assert found[0].since_s == 290.0


def test_drained_and_stopped_node_is_reported_as_one_problem() -> None:
    ledger = cluster("a", "b")
    selfplay_only = replace(make_boot().abilities, kinds=("selfplay",))
    for node in ("n", "a", "b"):
        boot = replace(make_boot(), abilities=selfplay_only)
        ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
    ledger.register(1)
    ledger.add(training((sha(1),)))
    ledger.do(c.SetNodeMode(node="x", mode="draining", by="n"))
    (found,) = list_problems(ledger, observed(("x",)))
    assert found.kind == "node_away" and f"training is stalled for {CONFIG}" in found.so


def test_disk_near_its_threshold_does_not_flap() -> None:
    state, tracker = cluster("a", "b").state, ProblemTracker()
    full = (("selfplay", "disk: 9.9 GB free, 10 GB needed"),)
    for at in range(0, 300, 5):
        soft = {"x": SoftState(hindered=full if at % 10 == 0 else ())}
        assert [each.kind for each in tracker.update(state, observed(soft=soft), at)] == [
            "disk_full"
        ]
    assert tracker.update(state, observed(), 400.0) == ()


def test_brief_memory_pressure_does_not_reset_the_no_games_timer() -> None:
    ledger, tracker = cluster("a", "b"), ProblemTracker()
    for node in ("n", "a", "b"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    ledger.add()
    ledger.claim(node="x")
    for at in range(0, 12_000, 60):
        soft = {"x": SoftState(memory_tier="WARNING", hindered=(("selfplay", "memory: WARNING"),))}
        seen = observed(soft=soft if at % 3_000 == 2_940 else {})
        kinds = {each.kind for each in tracker.update(ledger.state, seen, float(at))}
        if at >= 11_000 and at % 3_000 != 2_940:
            assert "no_games" in kinds


def test_brief_lag_is_ignored_and_persistent_lag_is_merged_with_its_cause() -> None:
    state, tracker = cluster("a", "b").state, ProblemTracker()
    late = SoftState(loop_lag_ms=500.0)
    for at in range(200):
        seen = observed(soft={"x": late} if 10 <= at < 13 else {})
        assert tracker.update(state, seen, float(at)) == ()
    for at in range(200, 300):
        tracker.update(state, observed(soft={"x": late}), float(at))
    short = SoftState(loop_lag_ms=500.0, memory_tier="WARNING", memory_percent=72.0)
    (found,) = tracker.update(state, observed(soft={"x": short}), 300.0)
    assert found.kind == "memory_short" and "x is responding slowly" in found.so


def test_election_does_not_clear_flapping() -> None:
    state, tracker = cluster("a", "b").state, ProblemTracker()
    for minute in range(3):
        tracker.update(state, observed(("x",)), 60.0 * minute)
        tracker.update(state, observed(), 60.0 * minute + 30)
    tracker.update(state, observed(leader=None), 160.0)
    (found,) = tracker.update(state, observed(), 162.0)
    assert found.kind == "node_flaps"


def test_full_disk_is_still_reported_while_its_node_is_down() -> None:
    state, tracker = cluster("a", "b").state, ProblemTracker()
    full = {"x": SoftState(hindered=(("selfplay", "disk: 1 GB free, 10 GB needed"),))}
    tracker.update(state, observed(soft=full), 0.0)
    for at in range(10, 900, 10):
        (found,) = tracker.update(state, observed(("x",)), float(at))
        assert found.kind == "node_away" and "x is out of disk space" in found.so


def test_work_blocked_by_a_drain_is_not_attributed_to_memory() -> None:
    ledger = cluster("a", "b")
    for node in ("n", "a", "b", "x"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    ledger.register(1)
    ledger.add(training((sha(1),)))
    short = {"x": SoftState(memory_tier="WARNING", memory_percent=72.0)}
    found = problems_by_kind(ledger, observed(soft=short))
    assert found.keys() == {"nobody_can", "memory_short"}
    assert found["memory_short"].so == "it starts no new self-play"


def test_ephemeral_node_problems_clear_when_it_disappears() -> None:
    ledger, tracker = cluster("a", "b"), ProblemTracker()
    boot = replace(make_boot(), ephemeral=True)
    ledger.do(c.JoinMember(node="spot", name="spot", boot_record=boot))
    full = SoftState(hindered=(("selfplay", "disk: 1 GB free, 10 GB needed"),))
    assert tracker.update(ledger.state, observed(soft={"spot": full}), 0.0) != ()
    assert tracker.update(ledger.state, observed(("spot",)), 100.0) == ()


def test_new_games_clear_the_stall_even_while_selfplay_is_blocked() -> None:
    ledger, tracker = cluster("a", "b"), ProblemTracker()
    for node in ("n", "a", "b"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    item = ledger.add()
    claimed = ledger.claim(node="x")
    for at in range(0, 8_000, 60):
        found = tracker.update(ledger.state, observed(), float(at))
    assert [each.kind for each in found] == ["no_games"]
    ledger.register(7, item, claimed.claim)
    short = {"x": SoftState(memory_tier="WARNING", hindered=(("selfplay", "memory: WARNING"),))}
    found = tracker.update(ledger.state, observed(soft=short), 8_000.0)
    assert [each.kind for each in found] == ["memory_short"]


@pytest.mark.extended
def test_brief_backoff_does_not_clear_the_stall() -> None:
    ledger, tracker = cluster("a", "b"), ProblemTracker()
    for node in ("n", "a", "b"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    ledger.add()
    backing_off = {"x": SoftState(hindered=(("selfplay", "selfplay failed once"),))}
    for at in range(0, 12_000, 10):
        seen = observed(soft=backing_off if at % 300 >= 260 else {})
        kinds = [each.kind for each in tracker.update(ledger.state, seen, float(at))]
        if at >= 11_000:
            assert kinds == ["no_games"]
