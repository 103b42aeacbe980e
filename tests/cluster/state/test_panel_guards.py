"""Panel commands that are late, inconsistent or about another candidate change nothing."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.apply_panels import may_take_seat
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.work import EqualTimeOutcome, EvaluationWork
from ringrift.consensus import TaskResult
from ringrift.stats.panel.evidence import collect_evidence
from ringrift.wire.panels import PanelMember, Task, Terms
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import CONFIG
from tests.support.cluster.state.invalid_reports import adding

NODES = ("n", "n1", "n2", "n3")
OPENINGS = 5
WON = TaskResult("1" * 2 * OPENINGS, OPENINGS, 2 * OPENINGS)


class ManualPanel(PanelCluster):
    """A champion, two candidates, four seats and a spare node, without controllers."""

    def __init__(self) -> None:
        super().__init__(5)
        self.champion = self.crown()
        self.model = self.publish(0.9)
        self.other = self.publish(0.9)
        members = tuple(PanelMember(node=it, key=self.keys[it].public_key) for it in NODES)
        self.terms = Terms(
            config=CONFIG,
            candidate=self.model,
            champion=self.champion,
            seed="ab" * 16,
            members=members,
            openings=4 * OPENINGS,
        )

    @property
    def panel(self):
        return self.state.panels.rows[self.model]

    def opening(self, **changes) -> c.OpenPanel:
        return c.OpenPanel(terms=replace(self.terms, **changes))

    def start_stage(self, opponent: str | None = None, seats=range(4)) -> c.StartStage:
        tasks = tuple(
            Task(member=it, opponent=opponent or self.champion, openings=OPENINGS) for it in seats
        )
        return c.StartStage(
            candidate=self.model, number=len(self.panel.stages), kind="match", tasks=tasks
        )

    def adding_task(self, number: int = 0) -> c.AddWork:
        return replace(
            adding(self.panel.build_work(self.panel.current, number)), target=NODES[number]
        )

    def confirming(self, node: str, *results) -> c.ConfirmStage:
        return c.ConfirmStage(
            candidate=self.model, stage=self.panel.current.id, node=node, results=results
        )

    def agree(self, *results) -> None:
        for node in NODES[:3]:
            self.do(self.confirming(node, *results))

    def proposing(self, excluded=()) -> c.ProposePromotion:
        return c.ProposePromotion(
            evidence=collect_evidence(self.terms, self.panel.stages, excluded)
        )

    def refill(self, node: str) -> None:
        self.do(c.RefillSeats(candidate=self.model, panel=self.panel.id, seats=((3, node),)))


@pytest.fixture
def cluster() -> ManualPanel:
    return ManualPanel()


@pytest.fixture
def staged(cluster) -> ManualPanel:
    cluster.do(cluster.opening())
    cluster.do(cluster.start_stage())
    return cluster


def test_panel_needs_an_undecided_candidate_the_champion_and_distinct_active_members(cluster):
    first, *others = cluster.terms.members
    for wrong in others[0], replace(first, node="unknown"), replace(first, node="n4"):
        assert cluster.refuse(cluster.opening(members=(wrong, *others))) == "panel_member_invalid"
    assert cluster.refuse(cluster.opening(candidate=cluster.champion)) == "verdict_exists"
    assert cluster.refuse(cluster.opening(champion=cluster.other)) == "verdict_outdated"
    cluster.do(cluster.opening())
    assert cluster.refuse(cluster.opening()) == "panel_in_progress"
    cluster.do(c.SetNodeMode(node="n1", mode="draining", by="n"))
    assert cluster.refuse(cluster.opening(candidate=cluster.other)) == "panel_member_invalid"


def test_panel_cancels_only_the_promotion_matches_of_its_candidate(cluster):
    match = EvaluationWork(cluster.model, "random-1", 20, 32, None, 0)
    works = (match, replace(match, rating="manual"), replace(match, candidate=cluster.other))
    items = list(map(cluster.ledger.add, works))
    cluster.do(cluster.opening())
    cluster.do(cluster.start_stage())
    assert [cluster.state.work.rows[item].live for item in items] == [False, True, True]


def test_tasks_must_belong_to_a_seat_and_to_the_current_stage(staged):
    add = staged.adding_task()
    unknown = replace(add.payload, task=replace(add.payload.task, number=4))
    for command in (
        staged.start_stage(seats=[4]),
        replace(add, payload=unknown),
        replace(add, target="n1"),
        staged.proposing(),
    ):
        assert staged.refuse(command) == "panel_outdated"
    staged.agree(WON, WON, WON, WON)
    assert staged.refuse(add) == staged.refuse(staged.proposing(excluded=(1,))) == "panel_outdated"


def test_new_champion_ends_a_panel_and_outdates_its_commands(staged):
    late = [
        staged.adding_task(),
        staged.confirming("n", WON, WON, WON, WON),
        staged.proposing(),
        staged.build_fork_report(staged.model, "n1"),
        c.FailAudit(candidate=staged.model, node="n1", finding="lied", quarantine=True),
    ]
    item = staged.do(staged.adding_task()).item
    rejection = Verdict("rejected", staged.champion, (), "weak")
    staged.do(c.Reject(config=CONFIG, model=staged.other, verdict=rejection))
    assert staged.state.work.rows[item].live
    staged.do(c.SetChampion(config=CONFIG, model=staged.other, reason="test", by="n"))
    assert not staged.state.work.rows[item].live
    assert set(map(staged.refuse, late)) == {"panel_outdated"}


def test_excluded_member_takes_no_part_in_this_or_later_stages(staged):
    staged.do(c.FailAudit(candidate=staged.model, node="n1", finding="lied", quarantine=False))
    assert staged.refuse(staged.confirming("n1", WON, WON, WON, WON)) == "panel_member_invalid"
    staged.do(staged.start_stage())
    assert staged.panel.current.boots == (1, 0, 1, 1)


@pytest.mark.parametrize("excuse", ["restarted", "draining"])
def test_missed_stage_counts_only_against_members_that_could_play(staged, excuse):
    staged.do(staged.adding_task(2))
    staged.broken.add("n2")
    staged.run_job("n2")
    if excuse == "restarted":
        staged.boot("n1", 2)
    else:
        staged.do(c.SetNodeMode(node="n1", mode="draining", by="n"))
    staged.agree(WON, None, None, None)
    streaks = [staged.state.failures.find(node, "evaluation") for node in NODES]
    assert [streak and streak.count for streak in streaks] == [None, None, 2, 1]
    assert streaks[2].error == "crashed"


def test_seat_remembers_only_the_former_holders_that_served(staged):
    staged.join("n5")
    key = staged.keys["n4"].public_key
    assert not may_take_seat(staged.panel, 4, "n4", key)
    assert not may_take_seat(staged.panel, 3, "n4", staged.keys["n1"].public_key)
    staged.agree(WON, WON, WON, WON)
    staged.do(staged.start_stage())
    for node, predecessors in ("n4", ("n3",)), ("n5", ("n3",)), ("n3", ()):
        staged.refill(node)
        assert staged.panel.terms.members[3].predecessors == predecessors
    assert staged.list_event_names().count("PANEL_SEAT_REFILLED") == 3


@pytest.mark.parametrize("fall_back", [False, True])
def test_fallback_keeps_the_champions_games_and_complete_baseline_matches(cluster, fall_back):
    cluster.do(cluster.opening(champion_simulations=8))
    for opponent, last in (cluster.champion, None), ("random-1", WON), ("heuristic-1", None):
        cluster.do(cluster.start_stage(opponent))
        cluster.agree(WON, WON, WON, last)
    options = {"nodes": (), "fall_back": True} if fall_back else {}
    cluster.do(
        c.AbandonPanel(candidate=cluster.model, panel=cluster.panel.id, reason="slow", **options)
    )
    matches = cluster.state.models.rows[cluster.model].matches
    kept = {key: (it.early, isinstance(it, EqualTimeOutcome)) for key, it in matches.items()}
    assert kept == (
        {cluster.champion: (True, True), "random-1": (False, False)} if fall_back else {}
    )
    assert cluster.list_event_names()[-1] == ("PANEL_FELL_BACK" if fall_back else "PANEL_ABANDONED")


def test_promotion_without_the_panels_certificate_is_refused(staged):
    verdict = Verdict("promoted", staged.champion, (), "strong")
    borrowed = verdict.with_evidence(staged.proposing().evidence)
    for model, claimed in (
        (staged.model, verdict),
        (staged.model, borrowed),
        (staged.other, borrowed),
    ):
        assert (
            staged.refuse(c.Promote(config=CONFIG, model=model, verdict=claimed))
            == "certificate_invalid"
        )


@pytest.mark.parametrize(
    "changes", [{"wins": "11"}, {"distinct_openings": OPENINGS + 1}, {"distinct_games": 99}]
)
def test_impossible_task_result_fails_its_attempt(staged, changes):
    staged.do(staged.adding_task())
    item = staged.claim_job("n")
    staged.ledger.do(
        c.CompleteWork(item=item.id, claim=item.claim.index, outcome=replace(WON, **changes))
    )
    assert staged.state.work.rows[item.id].error.code == "report_invalid"
