"""What is wrong is told once, with its cause and what mends it: the same by every node."""

import dataclasses
from collections.abc import Mapping

import pytest
from cluster_support import CONFIG, Ledger, make_boot, sha, training
from msgspec.structs import replace

from ringrift.node.health.observed import Observation
from ringrift.node.health.problems import ProblemTracker, find_problems, merge_by_cause
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.node.membership.swim import MemberStatus
from ringrift.node.state import commands as c
from ringrift.node.state.members import Abilities
from ringrift.node.state.models import Verdict
from ringrift.wire.peer import SoftState
from ringrift.wire.views import LoopView, ProblemView

HOUR_MS = 3_600_000
ALONE = "other nodes take over its work where they can"


class Past:
    def games_per_s(self, config: str) -> float | None:
        return None

    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        return None


def observed(
    away: tuple[str, ...] = (),
    soft: Mapping[str, SoftState] | None = None,
    *,
    leader: str | None = "n",
    now_ms: int = 0,
    loops: tuple[LoopView, ...] = (),
    alive: tuple[str, ...] = (),
    me: str = "n",
) -> Observation:
    states = dict(soft or {})
    return Observation(
        me=me, now_ms=now_ms, uptime_s=5.0, leader_id=leader, term=1, commit_index=9,
        applied_index=9, applied_age_s=None, loops=loops, local=states.pop(me, SoftState()),
        progress={}, history=Past(), standings={node: MemberStatus("dead", 60.0) for node in away},
        linked=frozenset(alive),
        soft={node: SoftStateRecord(1, 1, 0.0, state) for node, state in states.items()},
    )  # fmt: skip


def cluster(*voters: str) -> Ledger:
    """Nodes of which these vote, and "x", which does not."""
    ledger = Ledger.bootstrap(state_format=3)
    for node in (*voters, "x"):
        ledger.do(c.JoinMember(node=node, name=node, life=make_boot(supports=3)))
        role = "voter" if node in voters else "node"
        ledger.do(c.ChangeRole(member=node, role=role, by="n"))
    ledger.state.voters = tuple(sorted({"n", *voters}))
    return ledger


def found_in(ledger: Ledger, seen: Observation, quiet_s: float = 0.0) -> list[ProblemView]:
    return merge_by_cause(ledger.state, find_problems(ledger.state, seen, {CONFIG: quiet_s}))


def told(ledger: Ledger, seen: Observation, quiet_s: float = 0.0) -> dict[str, ProblemView]:
    return {problem.kind: problem for problem in found_in(ledger, seen, quiet_s)}


def test_a_cluster_that_works_has_no_problem() -> None:
    ledger = cluster("a", "b")
    ledger.add()
    assert told(ledger, observed()) == {}


def test_a_lost_quorum_is_told_alone_with_who_is_missing() -> None:
    soft = {"a": SoftState(sick_loops=("gossip",)), "n": SoftState(disk_free_bytes=5)}
    (found,) = found_in(cluster("a", "b"), observed(("a", "b", "x"), soft, leader=None))
    assert (found.kind, found.severity) == ("quorum_lost", "problem")
    assert found.because == "a and b are unreachable; quorum is 2 of 3 voters"
    assert [step.node for step in found.fix if step.command == ("node",)] == ["a", "b"]


def test_without_a_leader_while_enough_voters_live_it_is_an_election_that_fails() -> None:
    (found,) = found_in(cluster("a", "b"), observed(("a",), leader=None))
    assert found.kind == "no_leader"


def test_the_last_voter_that_may_go_is_a_problem_and_any_other_node_a_warning() -> None:
    three, five = cluster("a", "b"), cluster("a", "b", "d", "e")
    assert told(three, observed(("x",)))["node_away"].severity == "warning"
    found = told(three, observed(("a",)))["node_away"]
    assert (found.severity, found.about, found.since_s) == ("problem", "a", 60.0)
    assert found.so == "2 of 3 voters are up, which tolerates no more failures"
    found = told(five, observed(("a",)))["node_away"]
    assert found.severity == "warning"
    assert found.so == "4 of 5 voters are up, which tolerates 1 more failure"


def test_a_machine_that_may_vanish_is_not_missed() -> None:
    ledger = cluster("a", "b")
    said = replace(make_boot(supports=3), ephemeral=True)
    ledger.do(c.JoinMember(node="spot", name="spot", life=said))
    assert told(ledger, observed(("spot",))) == {}


def test_what_failed_for_good_is_told_until_a_node_tries_it_again() -> None:
    ledger = cluster("a", "b")
    item = ledger.add(attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="no memory"))
    found = told(ledger, observed())["work_failed"]
    assert found.what == f"{CONFIG} gets no games"
    assert found.because == f"selfplay #{item} failed for good: no memory"
    assert found.fix[0].command == ("work", "retry", str(item))
    assert found.remedy is not None
    soft = {"n": SoftState(sick_loops=("worker",)), "x": SoftState(sick_loops=("worker",))}
    (loops,) = [it for it in found_in(ledger, observed(soft=soft)) if it.kind == "loop_fails"]
    assert loops.about == "x"  # that the worker of "n" fails is told with the work
    again = ledger.do(c.RetryWork(item=item, by="n")).item
    found = told(ledger, observed())["work_failed"]
    assert f"#{again}" in found.fix[0].text and found.remedy is None
    claim = ledger.claim().claim
    assert told(ledger, observed()) == {}
    ledger.do(c.FailWork(item=again, claim=claim, reason="no memory"))
    found = told(ledger, observed())["work_failed"]  # one more try would end the same
    assert (found.fix[0].command, found.fix[0].node, found.remedy) == (("doctor",), "n", None)


def test_a_failure_is_told_before_what_keeps_its_retry_waiting() -> None:
    ledger = cluster("a", "b")
    item = ledger.add(attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="no memory"))
    ledger.do(c.RetryWork(item=item, by="n"))
    for node in ("n", "a", "b", "x"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    (found,) = found_in(ledger, observed())
    assert found.because == f"selfplay #{item} failed for good: no memory"
    assert found.so == "no node can do it: 4 drain"


def test_work_that_no_node_can_do_is_told_with_reasons_counted_over_all() -> None:
    ledger = cluster("a", "b")
    able = Abilities(kinds=("selfplay",), slots=1, cores=1, memory_bytes=1)
    for node in ("n", "x"):
        said = replace(make_boot(boot=2, supports=3), abilities=able)
        ledger.do(c.JoinMember(node=node, name=node, life=said))
    ledger.register(1)
    ledger.do(c.SetNodeMode(node="a", mode="draining", by="n"))
    item = ledger.add(training((sha(1),)))
    assert told(ledger, observed()) == {}
    found = told(ledger, observed(("b",)))["nobody_can"]
    assert found.what == f"{CONFIG} is not trained"
    assert found.because == "no node can do it: 2 do no such work, 1 drains, 1 is away"
    assert (found.about, found.fix[0].command) == (str(item), ("undrain", "a"))


def test_what_only_a_missing_machine_can_do_is_told_with_it() -> None:
    ledger = cluster("a", "b")
    able = Abilities(kinds=("selfplay",), slots=1, cores=1, memory_bytes=1)
    for node in ("n", "a", "b"):
        said = replace(make_boot(boot=2, supports=3), abilities=able)
        ledger.do(c.JoinMember(node=node, name=node, life=said))
    (found,) = found_in(ledger, observed(("x",)))
    assert (found.severity, found.so) == ("warning", ALONE)
    ledger.register(1)
    ledger.add(training((sha(1),)))
    (found,) = found_in(ledger, observed(("x",)))
    assert (found.what, found.severity) == ("x is unreachable", "problem")
    stuck = f"{CONFIG} is not trained: no node can do it: 3 do no such work, 1 is away"
    assert found.so == f"{ALONE}; {stuck}"
    (found,) = (each for each in found_in(ledger, observed(("a", "x"))) if each.about == "a")
    assert found.so == "2 of 3 voters are up, which tolerates no more failures"


FLOOR = "disk: 5.0 GB free, 10.0 GB needed"
DRAINS = tuple((kind, "draining") for kind in ("selfplay", "training", "evaluation"))


@pytest.mark.parametrize(
    ("soft", "severity", "words"),
    [
        (SoftState(disk_free_bytes=1_200_000_000), "problem", "1.2 GB free"),
        (SoftState(disk_free_bytes=1_200_000_000, hindered=DRAINS), "problem", "1.2 GB free"),
        (
            SoftState(disk_free_bytes=5_000_000_000, hindered=(("selfplay", FLOOR),)),
            "problem",
            "5.0 GB free, 10.0 GB needed",
        ),
        (SoftState(loop_lag_ms=900.0), "warning", "stood still for 900 ms"),
        (SoftState(memory_tier="WARNING", memory_percent=72.0), "warning", "72 % are in use"),
        (SoftState(memory_tier="EMERGENCY", memory_percent=95.0), "problem", "95 % are in use"),
    ],
)
def test_a_machine_without_room_is_told_by_every_node(
    soft: SoftState, severity: str, words: str
) -> None:
    for node in ("n", "x"):
        (found,) = found_in(cluster("a", "b"), observed(soft={node: soft}))
        assert (found.severity, found.about) == (severity, node)
        assert words in found.because


def test_a_machine_is_taken_at_its_word_on_how_much_room_it_needs() -> None:
    soft = SoftState(disk_free_bytes=1_200_000_000, hindered=(), loop_lag_ms=5.0)
    assert found_in(cluster("a", "b"), observed(soft={"x": soft})) == []


def test_a_warning_that_lasts_becomes_a_problem() -> None:
    known, state = ProblemTracker(), cluster("a", "b").state
    sick = observed(soft={"x": SoftState(sick_loops=("backup",))})
    found = [known.update(state, sick, now) for now in (0.0, 20.0, 1_000.0, 1_800.0)]
    assert [[each.severity for each in told] for told in found] == [
        [], ["warning"], ["warning"], ["problem"],
    ]  # fmt: skip


def test_games_are_late_by_their_usual_pace() -> None:
    ledger = cluster("a", "b")
    assert told(ledger, observed(), 7_199.0) == {}
    assert told(ledger, observed(), 7_201.0)["no_games"].so == ""  # no pace is usual yet
    for number in range(1, 11):
        ledger.clock_offset_ms += 60_000
        ledger.register(number)
    assert told(ledger, observed(), 599.0) == {}
    found = told(ledger, observed(), 601.0)["no_games"]
    assert found.so == "usually there are new ones every 1 min"
    assert found.since_s == 601.0
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert told(ledger, observed(), 9_999.0) == {}


def test_games_are_waited_for_only_while_somebody_could_play() -> None:
    ledger, known = cluster("a", "b"), ProblemTracker()
    away, here = observed(("a", "b", "x")), observed()
    ledger.register(1)
    for node in ("n", "a", "b"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    assert not any(it.kind == "no_games" for it in known.update(ledger.state, away, 10.0))
    assert not any(it.kind == "no_games" for it in known.update(ledger.state, away, 90_000.0))
    # From now on "x" could: the night before does not count.
    assert not any(it.kind == "no_games" for it in known.update(ledger.state, here, 90_001.0))
    assert any(it.kind == "no_games" for it in known.update(ledger.state, here, 99_999.0))


def test_a_configuration_whose_turn_has_not_come_is_not_late() -> None:
    ledger, known = cluster("a", "b"), ProblemTracker()
    ledger.do(c.SetConfigMode(config="hex8_3p", mode="active", by="n"))
    ledger.add()
    assert not known.update(ledger.state, observed(), 10.0)
    (late,) = known.update(ledger.state, observed(), 9_000.0)
    assert (late.kind, late.about) == ("no_games", CONFIG)


def test_games_that_came_after_a_failure_make_up_for_it() -> None:
    ledger = cluster("a", "b")
    item = ledger.add(attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="no memory"))
    assert "work_failed" in told(ledger, observed())
    ledger.register(1)
    assert told(ledger, observed()) == {}


def test_what_waits_for_the_same_reason_everywhere_is_one_problem() -> None:
    ledger = cluster("a", "b")
    for config in (CONFIG, "square8_2p", "square8_3p"):
        ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
        ledger.add(config=config)
    for node in ("n", "a", "b", "x"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    (found,) = found_in(ledger, observed())
    assert (found.what, found.severity) == (f"{CONFIG} and 2 others get no games", "warning")


def test_an_item_for_a_node_that_is_away_holds_up_nobody() -> None:
    ledger = cluster("a", "b")
    ledger.add(target="x")
    assert "gets no games" in told(ledger, observed(("x",)))["node_away"].so
    ledger.add()
    assert told(ledger, observed(("x",)))["node_away"].so == ALONE


def test_a_day_in_which_nothing_beat_the_champion_is_told() -> None:
    ledger, day_ms = cluster("a", "b"), 24 * HOUR_MS
    champion = ledger.publish(20)
    ledger.do(c.SetChampion(config=CONFIG, model=champion, reason="first", by="n"))
    verdict = Verdict("rejected", champion, (), "not better")
    for number in range(21, 26):
        assert "no_stronger" not in told(ledger, observed(now_ms=2 * day_ms))
        model = ledger.publish(number)
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=verdict))
    found = told(ledger, observed(now_ms=2 * day_ms))["no_stronger"]
    assert found.because == "5 networks have met generation 1, and none has beaten it"
    assert "no_stronger" not in told(ledger, observed(now_ms=day_ms // 2))
    ledger.do(c.SetChampion(config=CONFIG, model=sha(22), reason="another", by="n"))
    assert "no_stronger" not in told(ledger, observed(now_ms=2 * day_ms))


def test_a_machine_that_did_not_come_back_is_away_after_a_minute() -> None:
    ledger = cluster("a", "b")
    for unheard_s, missed in ((59.0, False), (61.0, True)):
        seen = dataclasses.replace(observed(), standings={"a": MemberStatus("unknown", unheard_s)})
        assert ("node_away" in told(ledger, seen)) == missed


def test_a_failing_part_says_why_only_where_it_runs() -> None:
    soft = SoftState(sick_loops=("backup",))
    loop = LoopView(
        name="backup", state="running", healthy=False, reason="the bucket refuses the key",
        interval_s=None, last_run_age_s=None, runs=0, failures=0, restarts=0,
    )  # fmt: skip
    ledger = cluster("a", "b")
    (here,) = found_in(ledger, observed(soft={"n": soft}, loops=(loop,)))
    (there,) = found_in(ledger, observed(soft={"x": soft}, loops=(loop,)))
    assert here.because == "backup: the bucket refuses the key"
    assert there.because == "backup failed"


def test_copies_that_a_missing_machine_has_alone_are_no_problem_of_their_own() -> None:
    soft = {"x": SoftState(sick_loops=("copies", "backup"))}
    alone = told(cluster("a", "b"), observed(soft=soft))
    assert alone["loop_fails"].because == "copies and backup failed"
    found = told(cluster("a", "b"), observed(("a",), soft))
    assert found.keys() == {"node_away", "loop_fails"}
    assert found["loop_fails"].because == "backup failed"


def test_what_nodes_say_against_work_is_told_in_their_words() -> None:
    ledger, why = cluster("a", "b"), (("selfplay", "quarantine: its copy is odd"),)
    ledger.add()
    soft = {node: SoftState(hindered=why) for node in ("n", "a", "b", "x")}
    found = told(ledger, observed(soft=soft))["nobody_can"]
    assert found.because == "no node can do it: 4 may not (quarantine: its copy is odd)"
    assert "nobody_can" not in told(ledger, observed(soft=soft | {"x": SoftState()}))


def test_games_that_no_machine_has_room_for_are_told_with_the_machines() -> None:
    ledger, why = cluster("a", "b"), (("selfplay", "memory: WARNING"),)
    short = SoftState(hindered=why, memory_tier="WARNING", memory_percent=72.0)
    ledger.add()
    found = found_in(ledger, observed(soft=dict.fromkeys(("n", "a", "b", "x"), short)))
    assert {(each.kind, each.severity) for each in found} == {("memory_short", "problem")}
    assert found[0].so == (
        f"it plays no new games; {CONFIG} gets no games: no node can do it: "
        "4 may not (memory: WARNING)"
    )


def test_what_may_pass_is_told_once_it_lasts_and_forgotten_when_it_is_over() -> None:
    state, seen = cluster("a", "b").state, observed(("a",), leader=None)
    known = ProblemTracker()
    assert known.update(state, seen, 100.0) == ()
    (found,) = known.update(state, seen, 106.0)
    assert found.since_s == 6.0
    assert known.update(state, observed(), 107.0) == ()
    assert known.update(state, seen, 108.0) == ()


def test_what_was_wrong_before_an_election_is_told_on_and_at_once_after_it() -> None:
    ledger, known = cluster("a", "b"), ProblemTracker()
    ledger.add()
    for node in ("n", "a", "b", "x"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    led, unled = observed(), observed(leader=None)
    assert known.update(ledger.state, led, 0.0) == ()
    (drained,) = known.update(ledger.state, led, 60.0)
    assert drained.kind == "nobody_can"
    assert known.update(ledger.state, unled, 61.0) == (drained,)  # an election takes a moment
    (nobody,) = known.update(ledger.state, unled, 70.0)
    assert nobody.kind == "no_leader"
    (again,) = known.update(ledger.state, led, 80.0)
    assert (again.what, again.since_s) == (drained.what, 80.0)


def test_time_without_a_leader_counts_neither_for_games_nor_for_what_may_pass() -> None:
    ledger, known = cluster("a", "b"), ProblemTracker()
    soft = {"x": SoftState(sick_loops=("backup",))}
    known.update(ledger.state, observed(), 0.0)
    known.update(ledger.state, observed(soft=soft), 100.0)
    for now in range(101, 9_000, 100):
        (lost,) = known.update(ledger.state, observed(("a", "b"), soft, leader=None), now)
        assert lost.kind == "quorum_lost"
    assert known.update(ledger.state, observed(soft=soft), 9_001.0) == ()
    (fails,) = known.update(ledger.state, observed(soft=soft), 9_020.0)
    assert (fails.kind, fails.since_s) == ("loop_fails", pytest.approx(20.0, abs=2.0))


def test_a_leader_that_most_voters_do_not_hear_any_more_decides_nothing() -> None:
    (found,) = found_in(cluster("a", "b"), observed(("a", "b"), leader="n"))
    assert found.kind == "quorum_lost"


def test_a_machine_that_vanishes_is_told_without_waiting_for_the_next_look() -> None:
    state, known = cluster("a", "b").state, ProblemTracker()
    assert known.update(state, observed(), 100.0) == ()
    (found,) = known.update(state, observed(("a",)), 100.1)
    assert found.kind == "node_away"
    assert known.update(state, observed(), 100.2) == ()


def test_the_gravest_come_first_and_of_these_the_oldest() -> None:
    seen = observed(("a", "x"), {"n": SoftState(disk_free_bytes=1)})
    seen = dataclasses.replace(
        seen, standings=dict(seen.standings) | {"a": MemberStatus("dead", 9.0)}
    )
    known = ProblemTracker().update(cluster("a", "b").state, seen, 1.0)
    assert [(each.severity, each.about) for each in known] == [
        ("problem", "a"), ("problem", "n"), ("warning", "x"),
    ]  # fmt: skip


def test_a_machine_that_comes_and_goes_is_told_until_it_stays_for_an_hour() -> None:
    state, known = cluster("a", "b").state, ProblemTracker()
    for minute in (0, 10, 20):
        told = {each.kind for each in known.update(state, observed(("a",)), 60.0 * minute)}
        assert told == {"node_away"}
        known.update(state, observed(), 60.0 * minute + 30)
    (found,) = known.update(state, observed(), 1_400.0)
    assert (found.kind, found.about) == ("node_flaps", "a")
    assert found.because == "it was unreachable 3 times within an hour"
    assert known.update(state, observed(), 3_700.0) == ()


def test_a_machine_that_comes_and_goes_is_one_problem_while_it_is_away() -> None:
    state, known = cluster("a", "b").state, ProblemTracker()
    for minute in range(3):
        (found,) = known.update(state, observed(("a",)), 60.0 * minute)
        known.update(state, observed(), 60.0 * minute + 30)
    assert found.kind == "node_away" and "a is flapping" in found.so


def test_who_was_cut_off_itself_accuses_nobody() -> None:
    state, known = cluster("a", "b").state, ProblemTracker()
    for minute in range(0, 50, 10):
        known.update(state, observed(("a",)), 60.0 * minute)
        known.update(state, observed(("a", "b"), leader=None), 60.0 * minute + 5)
        assert known.update(state, observed(), 60.0 * minute + 60) == ()


def test_a_second_configuration_with_the_same_trouble_hides_nothing() -> None:
    ledger, known = cluster("a", "b"), ProblemTracker()
    for node in ("n", "a", "b", "x"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    ledger.add()
    for at in range(0, 300, 10):
        if at == 120:
            ledger.do(c.SetConfigMode(config="square8_2p", mode="active", by="n"))
            ledger.add(config="square8_2p")
        found = known.update(ledger.state, observed(), float(at))
        assert [each.kind for each in found] == ["nobody_can"] * (at >= 60)
    assert found[0].what == f"{CONFIG} and square8_2p get no games"
    assert found[0].since_s == 290.0


def test_a_machine_that_was_drained_and_then_put_off_is_one_cause() -> None:
    ledger = cluster("a", "b")
    no_fits = replace(make_boot(supports=3).abilities, kinds=("selfplay",))
    for node in ("n", "a", "b"):
        said = replace(make_boot(supports=3), abilities=no_fits)
        ledger.do(c.JoinMember(node=node, name=node, life=said))
    ledger.register(1)
    ledger.add(training((sha(1),)))
    ledger.do(c.SetNodeMode(node="x", mode="draining", by="n"))
    (found,) = found_in(ledger, observed(("x",)))
    assert found.kind == "node_away" and f"{CONFIG} is not trained" in found.so


def test_a_disk_at_its_limit_is_one_problem_and_not_many() -> None:
    state, known = cluster("a", "b").state, ProblemTracker()
    full = (("selfplay", "disk: 9.9 GB free, 10 GB needed"),)
    for at in range(0, 300, 5):
        soft = {"x": SoftState(hindered=full if at % 10 == 0 else ())}
        assert [each.kind for each in known.update(state, observed(soft=soft), at)] == ["disk_full"]
    assert known.update(state, observed(), 400.0) == ()


def test_a_moment_in_which_nobody_plays_does_not_bring_games() -> None:
    ledger, known = cluster("a", "b"), ProblemTracker()
    for node in ("n", "a", "b"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    ledger.add()
    ledger.claim(node="x")
    for at in range(0, 12_000, 60):
        soft = {"x": SoftState(memory_tier="WARNING", hindered=(("selfplay", "memory: WARNING"),))}
        seen = observed(soft=soft if at % 3_000 == 2_940 else {})
        kinds = {each.kind for each in known.update(ledger.state, seen, float(at))}
        if at >= 11_000 and at % 3_000 != 2_940:
            assert "no_games" in kinds


def test_a_short_lag_is_no_problem_and_a_lasting_one_stays_with_its_cause() -> None:
    state, known = cluster("a", "b").state, ProblemTracker()
    late = SoftState(loop_lag_ms=500.0)
    for at in range(200):
        seen = observed(soft={"x": late} if 10 <= at < 13 else {})
        assert known.update(state, seen, float(at)) == ()
    for at in range(200, 300):
        known.update(state, observed(soft={"x": late}), float(at))
    short = SoftState(loop_lag_ms=500.0, memory_tier="WARNING", memory_percent=72.0)
    (found,) = known.update(state, observed(soft={"x": short}), 300.0)
    assert found.kind == "memory_short" and "x answers late" in found.so


def test_an_election_ends_nothing_that_was_told() -> None:
    state, known = cluster("a", "b").state, ProblemTracker()
    for minute in range(3):
        known.update(state, observed(("x",)), 60.0 * minute)
        known.update(state, observed(), 60.0 * minute + 30)
    known.update(state, observed(leader=None), 160.0)
    (found,) = known.update(state, observed(), 162.0)
    assert found.kind == "node_flaps"


def test_a_full_disk_is_not_mended_by_its_machine_going_away() -> None:
    state, known = cluster("a", "b").state, ProblemTracker()
    full = {"x": SoftState(hindered=(("selfplay", "disk: 1 GB free, 10 GB needed"),))}
    known.update(state, observed(soft=full), 0.0)
    for at in range(10, 900, 10):
        (found,) = known.update(state, observed(("x",)), float(at))
        assert found.kind == "node_away" and "the disk of x is full" in found.so


def test_a_drain_is_not_blamed_on_memory() -> None:
    ledger = cluster("a", "b")
    for node in ("n", "a", "b", "x"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    ledger.register(1)
    ledger.add(training((sha(1),)))
    short = {"x": SoftState(memory_tier="WARNING", memory_percent=72.0)}
    found = told(ledger, observed(soft=short))
    assert found.keys() == {"nobody_can", "memory_short"}
    assert found["memory_short"].so == "it plays no new games"


def test_what_was_wrong_with_a_machine_that_may_vanish_is_over_when_it_does() -> None:
    ledger, known = cluster("a", "b"), ProblemTracker()
    said = replace(make_boot(supports=3), ephemeral=True)
    ledger.do(c.JoinMember(node="spot", name="spot", life=said))
    full = SoftState(hindered=(("selfplay", "disk: 1 GB free, 10 GB needed"),))
    assert known.update(ledger.state, observed(soft={"spot": full}), 0.0) != ()
    assert known.update(ledger.state, observed(("spot",)), 100.0) == ()


def test_games_that_came_end_the_alarm_although_nobody_plays_now() -> None:
    ledger, known = cluster("a", "b"), ProblemTracker()
    for node in ("n", "a", "b"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    item = ledger.add()
    claimed = ledger.claim(node="x")
    for at in range(0, 8_000, 60):
        found = known.update(ledger.state, observed(), float(at))
    assert [each.kind for each in found] == ["no_games"]
    ledger.register(7, item, claimed.claim)
    short = {"x": SoftState(memory_tier="WARNING", hindered=(("selfplay", "memory: WARNING"),))}
    found = known.update(ledger.state, observed(soft=short), 8_000.0)
    assert [each.kind for each in found] == ["memory_short"]


def test_a_player_that_rests_for_a_moment_ends_no_alarm() -> None:
    ledger, known = cluster("a", "b"), ProblemTracker()
    for node in ("n", "a", "b"):
        ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    ledger.add()
    rests = {"x": SoftState(hindered=(("selfplay", "selfplay failed once"),))}
    for at in range(0, 12_000, 10):
        seen = observed(soft=rests if at % 300 >= 260 else {})
        kinds = [each.kind for each in known.update(ledger.state, seen, float(at))]
        if at >= 11_000:
            assert kinds == ["no_games"]
