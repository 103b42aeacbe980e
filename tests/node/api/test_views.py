"""The pictures of a node: built from a state driven by hand, and honest about what is not known."""

import dataclasses

import msgspec
import pytest
from cluster_support import CONFIG, SELFPLAY_DONE, Ledger, make_boot, sha, training
from msgspec.structs import replace
from prometheus_client import generate_latest

from ringrift.cli.up import format_new_model
from ringrift.node.api.metrics import StatusCollector
from ringrift.node.api.views import ProcessInfo, build_stage_views, build_status_view, node_health
from ringrift.node.health.observed import Observation
from ringrift.node.health.stages import EXPORT_UNIT
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.node.pipeline.ratings import RegistrySnapshot, build_models_view, snapshot_registry
from ringrift.node.state import commands as c
from ringrift.node.state.formats import IMPORTS
from ringrift.tui.screens import summary
from ringrift.wire.peer import Gpu, SoftState
from ringrift.wire.views import GpuView, LoopView, ProgressView, StatusView

WHO = ProcessInfo("c" * 32, "n", "tester", "1", "laptop", 42)


class Past:
    def games_per_s(self, config: str) -> float | None:
        return None

    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        return 4_000 if event == "NEW_GAMES_AVAILABLE" else None


def loop(name: str, healthy: bool | None, reason: str = "running") -> LoopView:
    return LoopView(
        name=name, state="starting" if healthy is None else "running", healthy=healthy,
        reason=reason, interval_s=None, last_run_age_s=None, runs=0, failures=0, restarts=0,
    )  # fmt: skip


def observed(
    progress: dict[tuple[int, int], ProgressView] | None = None,
    loops: tuple[LoopView, ...] = (),
) -> Observation:
    return Observation(
        me="n", now_ms=10_000, uptime_s=5.0, leader_id="n", term=1, commit_index=9, applied_index=9,
        applied_age_s=None, loops=loops, local=SoftState(slots=2, slots_busy=1),
        progress=progress or {}, history=Past(),
    )  # fmt: skip


def page(ledger: Ledger, seen: Observation | None = None) -> StatusView:
    models = build_models_view(snapshot_registry(ledger.state, {}), 10_000)
    return build_status_view(ledger.state, models, WHO, seen or observed(), ())


def test_a_founded_node_shows_itself_and_nothing_invented() -> None:
    status = page(Ledger.bootstrap())
    (node,) = status.nodes
    assert (node.id, node.mode, node.alive, node.slots_busy) == ("n", "active", True, 1)
    assert node.memory_percent is None
    assert status.voter_quorum_ok
    (config,) = status.configs
    assert (config.games, config.games_per_s, config.champion_rating) == (0, None, None)
    assert set(status.work_counts.values()) == {0}


def test_a_member_is_shown_with_what_would_be_lost_with_it() -> None:
    ledger = Ledger.bootstrap(state_format=3)
    for node, signs in (("n", True), ("m", False)):
        said = replace(make_boot(supports=3), signs=signs)
        ledger.do(c.JoinMember(node=node, name=node, life=said))
    seen = dataclasses.replace(observed(), alone={"n": 3, "m": 1})
    told = {member.id: member.warnings for member in page(ledger, seen).members}
    assert [sentence.partition(".")[0] for sentence in told["n"]] == [
        "Only this machine can sign certificates",
        "3 needed files are on this machine only",
    ]
    assert told["m"] == ("A file that training needs is on this machine only.",)


def test_a_node_is_drained_when_nothing_is_left_on_it_alone() -> None:
    ledger = Ledger.bootstrap(state_format=3)
    ledger.do(c.SetNodeMode(node="n", mode="draining", by="n"))
    for drained, mode in ((None, "drained"), (frozenset(), "draining"), ({"n"}, "drained")):
        status = page(ledger, dataclasses.replace(observed(), drained=drained))
        assert (status.nodes[0].mode, status.members[0].mode) == (mode, mode)


def test_work_is_shown_live_first_with_what_its_child_says() -> None:
    ledger = Ledger.bootstrap()
    first, second, third = (ledger.add() for _ in range(3))
    claimed = ledger.claim()
    ledger.do(c.CompleteWork(item=first, claim=claimed.claim, outcome=SELFPLAY_DONE))
    running = ledger.claim()
    said = ProgressView(done=3, total=64, unit="games", rate=1.5, age_s=0.1)
    status = page(ledger, observed({(second, running.claim): said}))
    assert [(w.id, w.state) for w in status.work] == [
        (second, "claimed"),
        (third, "pending"),
        (first, "completed"),
    ]
    assert status.work[0].progress == said
    assert status.work[0].summary == "64 games by an untrained network"
    assert status.work[1].summary == "64 games by whoever is the generator then"
    assert status.work_counts["completed"] == 1


def test_a_draining_node_is_drained_when_its_last_claim_ended() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claim = ledger.claim().claim
    ledger.do(c.SetNodeMode(node="n", mode="draining", by="n"))
    assert page(ledger).nodes[0].mode == "draining"
    ledger.do(c.ReturnWork(item=item, claim=claim, reason="the node drains"))
    assert page(ledger).nodes[0].mode == "drained"


def stages(ledger: Ledger, seen: Observation | None = None) -> dict[str, tuple[str, str]]:
    views = build_stage_views(ledger.state, seen or observed())
    return {view.name: (view.state, view.reason) for view in views}


def test_seven_stages_each_with_a_reason() -> None:
    shown = stages(Ledger.bootstrap())
    assert list(shown) == [
        "SELFPLAY",
        "SYNC",
        "NPZ_EXPORT",
        "NPZ_COMBINATION",
        "TRAINING",
        "EVALUATION",
        "PROMOTION",
    ]
    assert shown["SYNC"] == ("idle", "one node: nothing to copy")
    assert shown["TRAINING"] == ("idle", "hex8_2p has 0 new games")
    assert all(reason for _, reason in shown.values())


def test_what_waits_for_more_than_a_slot_is_blocked_for_that_reason() -> None:
    ledger = Ledger.bootstrap()
    ledger.add()
    full = "disk: 1.0 GB free, 2.0 GB needed"
    seen = dataclasses.replace(observed(), hindered={"selfplay": full, "training": full})
    shown = stages(ledger, seen)
    assert shown["SELFPLAY"] == ("blocked", f"1 wait: {full}")
    assert shown["TRAINING"][0] == "idle"  # nothing waits
    ledger.claim()
    assert stages(ledger, seen)["SELFPLAY"][0] == "running"


def test_a_training_child_exports_first_and_fits_then() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    item = ledger.add(training((sha(1),)))
    claim = ledger.claim().claim
    said = ProgressView(done=1, total=2, unit=EXPORT_UNIT, rate=None, age_s=0.0)
    shown = stages(ledger, observed({(item, claim): said}))
    assert (shown["NPZ_EXPORT"][0], shown["TRAINING"][0]) == ("running", "idle")
    fitting = msgspec.structs.replace(said, unit="rows")
    shown = stages(ledger, observed({(item, claim): fitting}))
    assert (shown["NPZ_EXPORT"][0], shown["TRAINING"][0]) == ("idle", "running")


def test_stages_say_when_they_last_did_something_if_it_is_known() -> None:
    ages = {
        v.name: v.last_done_age_s for v in build_stage_views(Ledger.bootstrap().state, observed())
    }
    assert ages["SELFPLAY"] == 6.0
    assert ages["PROMOTION"] is None


def test_a_paused_config_is_why_nothing_plays() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert stages(ledger)["SELFPLAY"] == ("idle", "every configuration is paused")


def test_a_network_says_its_architecture_where_it_is_known() -> None:
    ledger = Ledger.bootstrap()
    ledger.publish(7)
    (plain,) = snapshot_registry(ledger.state, {}).models[CONFIG]
    named = replace(plain, training=replace(plain.training, architecture="v3"))
    shown = [
        build_models_view(
            RegistrySnapshot({CONFIG: (model,)}, {plain.sha256: "candidate"}, {}, {}), 10_000
        )
        for model in (plain, named)
    ]
    assert [view.models[0].training.architecture for view in shown] == [None, "v3"]


def test_a_machine_shows_its_cards() -> None:
    """Its own as it sees them; of others what they tell, by the name of one."""
    ledger = Ledger.bootstrap()
    said = make_boot(abilities=replace(make_boot().abilities, gpu="NVIDIA H100"))
    ledger.state.members.rows["m"] = replace(ledger.state.members.rows["n"], id="m", life=said)
    own = GpuView(
        name="NVIDIA A100 MIG 1g.5gb", busy_percent=None, memory_used_bytes=1, memory_bytes=5,
        work=("training of hex8_2p",),
    )  # fmt: skip
    other = SoftStateRecord(1, 1, 0.0, SoftState(gpus=(Gpu(90.0, 7, 80),)))
    seen = dataclasses.replace(observed(), cards=(own,), soft={"m": other})
    here, there = page(ledger, seen).nodes
    assert (here.cards, here.gpus_busy_percent) == ((own,), ())
    assert there.cards == (
        GpuView(name="NVIDIA H100", busy_percent=90.0, memory_used_bytes=7, memory_bytes=80),
    )


def test_models_carry_ratings_with_errors_and_bounds_of_their_matches() -> None:
    ledger = Ledger.bootstrap()
    strong, weak = ledger.publish(7), ledger.publish(8)
    ledger.record(strong, "heuristic-2", 2, 6, 12)
    ledger.record(weak, "heuristic-2", 12, 6, 2)
    view = build_models_view(snapshot_registry(ledger.state, {}), 10_000)
    first, second = view.models
    assert (first.sha256, second.sha256) == (strong, weak)
    assert first.rating.elo is not None
    assert second.rating.elo is not None
    assert first.rating.elo > view.anchor_elo > second.rating.elo
    assert first.rating.standard_error is not None
    assert first.rating.standard_error > 0
    (shown,) = first.matches
    assert (shown.games, shown.wins, shown.openings) == (40, 30, 20)
    assert shown.low < shown.score == 0.75 < shown.high
    assert view.baselines[CONFIG]["heuristic-2"].elo == view.anchor_elo


def test_networks_stay_as_they_were_and_equal_ones_are_the_same() -> None:
    ledger = Ledger.bootstrap()
    strong = ledger.publish(7)
    before, again = snapshot_registry(ledger.state, {}), snapshot_registry(ledger.state, {})
    ledger.record(strong, "heuristic-2", 2, 6, 12)
    assert before == again
    assert before != snapshot_registry(ledger.state, {})
    (shown,) = build_models_view(before, 10_000).models
    assert (shown.matches, shown.rating.elo) == ((), None)


def test_a_model_says_how_long_ago_it_became_champion() -> None:
    ledger = Ledger.bootstrap()
    strong = ledger.publish(7)
    networks = snapshot_registry(ledger.state, {strong: (2_000, 9_000), "gone": (1_000,)})
    assert networks != snapshot_registry(ledger.state, {})
    (model,) = build_models_view(networks, 10_000).models
    assert model.promoted_s == (8.0, 1.0)


def test_a_model_without_a_match_is_unrated_and_not_zero() -> None:
    ledger = Ledger.bootstrap()
    ledger.publish(7)
    (model,) = build_models_view(snapshot_registry(ledger.state, {}), 10_000).models
    assert (model.rating.elo, model.rating.games, model.verdict) == (None, 0, None)


@pytest.mark.parametrize(
    ("loops", "healthy", "words"),
    [
        ((loop("a", True), loop("b", True)), True, "2 loops run"),
        ((loop("a", True), loop("b", None)), None, "starting: b"),
        ((loop("a", None), loop("b", False, "broke"), loop("c", False)), False, "loop b: broke"),
    ],
)
def test_a_node_is_as_healthy_as_its_worst_loop(
    loops: tuple[LoopView, ...], healthy: bool | None, words: str
) -> None:
    judged, reason = node_health(loops)
    assert judged is healthy
    assert words in reason


def metrics(status: StatusView | None) -> bytes:
    return generate_latest(StatusCollector(status))


def test_metrics_say_what_is_known_and_leave_out_what_is_not() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    status = page(ledger, observed(loops=(loop("worker", False), loop("http", None))))
    text = metrics(status).decode()
    assert 'ringrift_games_total{config="hex8_2p"} 32.0' in text
    assert "ringrift_slots 2.0" in text
    assert 'ringrift_loop_healthy{loop="worker"} 0.0' in text
    assert 'ringrift_loop_healthy{loop="http"}' not in text
    assert "ringrift_memory_percent" not in text
    assert metrics(None) == b""


def test_an_imported_network_says_where_it_is_from_and_nothing_of_its_fit() -> None:
    ledger = Ledger.bootstrap(state_format=IMPORTS)
    came = c.ImportNetwork(
        config=CONFIG, model=sha(5), bytes=9, parent=None, state=None, source="gpu-3, last winter",
        by="ada",
    )  # fmt: skip
    ledger.do(came)
    (model,) = build_models_view(snapshot_registry(ledger.state, {}), 10_000).models
    assert model.origin == "imported from gpu-3, last winter by ada"
    assert (model.training, model.games_seen, model.status) == (None, 0, "candidate")
    assert model.origin in summary(model) and "not known" in summary(model)
    assert model.origin in format_new_model(model)
