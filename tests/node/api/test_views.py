"""Status, model and metric views built from an in-memory cluster state."""

import dataclasses

import msgspec
import pytest
from msgspec.structs import replace
from prometheus_client import generate_latest

from ringrift.cluster.pipeline.models.ratings import (
    RegistrySnapshot,
    build_models_view,
    snapshot_registry,
)
from ringrift.cluster.pipeline.selfplay.allocation import Shares
from ringrift.cluster.state import commands as c
from ringrift.node.api.metrics import StatusCollector
from ringrift.node.api.views import assess_node_health
from ringrift.node.health.observed import Observation
from ringrift.node.health.stages import EXPORT_UNIT
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.present.live_view import format_new_model
from ringrift.present.model_index import NO_MODELS
from ringrift.settings.schema import PipelineSettings
from ringrift.tui.dashboard.panels.models import describe_training
from ringrift.tui.draw.lines import to_plain
from ringrift.wire.peer import Gpu, SoftState
from ringrift.wire.views import FilesAtRiskView, GpuView, LoopView, ProgressView, StatusView
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY_DONE,
    Ledger,
    make_boot,
    sha,
    training,
)
from tests.support.node.api.views import make_observation, make_status


def make_loop(name: str, healthy: bool | None, reason: str = "running") -> LoopView:
    return LoopView(
        name=name, state="starting" if healthy is None else "running", healthy=healthy,
        reason=reason, interval_s=None, last_run_age_s=None, runs=0, failures=0, restarts=0,
    )  # fmt: skip


def test_new_node_reports_unknown_values_as_none() -> None:
    status = make_status(Ledger.bootstrap())
    (node,) = status.nodes
    assert (node.id, node.mode, node.alive, node.slots_busy) == ("n", "active", True, 1)
    assert node.memory_percent is None
    assert status.voter_quorum_ok
    (config,) = status.configs
    assert (config.games, config.games_per_s, config.champion_rating) == (0, 0.0, None)
    assert set(status.work_counts.values()) == {0}


def test_member_view_warns_about_sole_signer_and_sole_replicas() -> None:
    ledger = Ledger.bootstrap()
    for node, signs in (("n", True), ("m", False)):
        report = replace(make_boot(), signs=signs)
        ledger.do(c.JoinMember(node=node, name=node, boot_record=report))
    at_risk = {"n": FilesAtRiskView(3, ("shard 1",), None), "m": FilesAtRiskView(1, ("a",), "wait")}
    observation = dataclasses.replace(make_observation(), files_at_risk=at_risk)
    warnings = {member.id: member.warnings for member in make_status(ledger, observation).members}
    assert [warning.partition(".")[0] for warning in warnings["n"]] == [
        "Only this node can sign certificates",
        "This node has the only safe copy of 3 files (shard 1, ",
    ]
    assert warnings["m"][0].endswith("1 file (a), and no other node can take over. First wait.")


def test_node_with_sole_replicas_remains_draining() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(c.SetNodeMode(node="n", mode="draining", by="n"))
    for drained, mode in ((frozenset(), "draining"), ({"n"}, "drained")):
        status = make_status(ledger, dataclasses.replace(make_observation(), drained=drained))
        assert (status.nodes[0].mode, status.members[0].mode) == (mode, mode)


def test_active_work_is_listed_first_with_progress() -> None:
    ledger = Ledger.bootstrap()
    first, second, third = (ledger.add() for _ in range(3))
    claimed = ledger.claim()
    ledger.do(c.CompleteWork(item=first, claim=claimed.claim, outcome=SELFPLAY_DONE))
    running = ledger.claim()
    report = ProgressView(done=3, total=64, unit="games", rate=1.5, age_s=0.1)
    status = make_status(ledger, make_observation({(second, running.claim): report}))
    assert [(w.id, w.state) for w in status.work] == [
        (second, "claimed"),
        (third, "pending"),
        (first, "completed"),
    ]
    assert status.work[0].progress == report
    assert status.work[0].summary == "64 games, starting with an untrained model"
    assert status.work[1].summary == "64 games with the current self-play model"
    assert status.work_counts["completed"] == 1


def test_node_is_drained_after_its_last_claim_ends() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claim = ledger.claim().claim
    ledger.do(c.SetNodeMode(node="n", mode="draining", by="n"))
    observation = dataclasses.replace(make_observation(), drained={"n"})
    assert make_status(ledger, observation).nodes[0].mode == "draining"
    ledger.do(c.ReturnWork(item=item, claim=claim, reason="the node drains"))
    assert make_status(ledger, observation).nodes[0].mode == "drained"


def get_stages(
    ledger: Ledger, observation: Observation | None = None
) -> dict[str, tuple[str, str]]:
    views = make_status(ledger, observation).stages
    return {view.name: (view.state, view.reason) for view in views}


def test_every_stage_has_a_reason() -> None:
    result = get_stages(Ledger.bootstrap())
    assert list(result) == [
        "SELFPLAY",
        "SYNC",
        "NPZ_EXPORT",
        "NPZ_COMBINATION",
        "TRAINING",
        "EVALUATION",
        "PROMOTION",
    ]
    assert result["SYNC"] == ("idle", "single node: nothing to copy")
    assert result["TRAINING"] == ("idle", "hex8_2p has 0 new games")
    assert all(reason for _, reason in result.values())


def test_blocked_stage_reports_the_cause() -> None:
    ledger = Ledger.bootstrap()
    ledger.add()
    full = "disk: 1.0 GB free, 2.0 GB needed"
    observation = dataclasses.replace(
        make_observation(), local=SoftState(hindered=(("selfplay", full), ("training", full)))
    )
    result = get_stages(ledger, observation)
    assert result["SELFPLAY"] == ("blocked", "1 blocked: low disk space")
    assert result["TRAINING"][0] == "idle"  # No training job is pending.
    ledger.claim()
    assert get_stages(ledger, observation)["SELFPLAY"][0] == "running"


def test_training_job_moves_from_export_to_training_stage() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    item = ledger.add(training((sha(1),)))
    claim = ledger.claim().claim
    report = ProgressView(done=1, total=2, unit=EXPORT_UNIT, rate=None, age_s=0.0)
    result = get_stages(ledger, make_observation({(item, claim): report}))
    assert (result["NPZ_EXPORT"][0], result["TRAINING"][0]) == ("running", "idle")
    later = msgspec.structs.replace(report, unit="rows")
    result = get_stages(ledger, make_observation({(item, claim): later}))
    assert (result["NPZ_EXPORT"][0], result["TRAINING"][0]) == ("idle", "running")


def test_stage_reports_time_since_last_completion() -> None:
    ages = {v.name: v.last_done_age_s for v in make_status(Ledger.bootstrap()).stages}
    assert ages["SELFPLAY"] == 6.0
    assert ages["PROMOTION"] is None


def test_selfplay_is_idle_when_all_configurations_are_paused() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert get_stages(ledger)["SELFPLAY"] == ("idle", "every configuration is paused")


def test_model_reports_architecture_if_known() -> None:
    ledger = Ledger.bootstrap()
    ledger.publish(7)
    (plain,) = snapshot_registry(ledger.state, {}).models[CONFIG]
    named = replace(plain, training=replace(plain.training, architecture="v3"))
    result = [
        build_models_view(
            RegistrySnapshot({CONFIG: (model,)}, {plain.sha256: "candidate"}, *[{}] * 5),
            10_000,
        )
        for model in (plain, named)
    ]
    assert [view.models[0].training.architecture for view in result] == [None, "v3"]


def test_node_view_lists_gpus() -> None:
    """Local GPUs are observed directly. A peer's GPUs come from gossip and share one name."""
    ledger = Ledger.bootstrap()
    report = make_boot(abilities=replace(make_boot().abilities, gpu="NVIDIA H100"))
    ledger.state.members.rows["m"] = replace(
        ledger.state.members.rows["n"], id="m", boot_record=report
    )
    own = GpuView(
        name="NVIDIA A100 MIG 1g.5gb", busy_percent=None, memory_used_bytes=1, memory_bytes=5,
        work=("training of hex8_2p",),
    )  # fmt: skip
    other = SoftStateRecord(1, 1, 0.0, SoftState(gpus=(Gpu(90.0, 7, 80),)))
    observation = dataclasses.replace(make_observation(), gpus=(own,), soft={"m": other})
    local, remote = make_status(ledger, observation).nodes
    assert (local.cards, local.gpus_busy_percent) == ((own,), ())
    assert remote.cards == (
        GpuView(name="NVIDIA H100", busy_percent=90.0, memory_used_bytes=7, memory_bytes=80),
    )


def test_models_have_ratings_and_confidence_bounds() -> None:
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
    (result,) = first.matches
    assert (result.games, result.wins, result.openings) == (40, 30, 20)
    assert result.low < result.score == 0.75 < result.high
    assert view.baselines[CONFIG]["heuristic-2"].elo == view.anchor_elo


def test_registry_snapshots_are_immutable_and_comparable() -> None:
    ledger = Ledger.bootstrap()
    strong = ledger.publish(7)
    before, again = snapshot_registry(ledger.state, {}), snapshot_registry(ledger.state, {})
    ledger.record(strong, "heuristic-2", 2, 6, 12)
    assert before == again
    assert before != snapshot_registry(ledger.state, {})
    (result,) = build_models_view(before, 10_000).models
    assert (result.matches, result.rating.elo) == ((), None)


def test_model_reports_promotion_ages() -> None:
    ledger = Ledger.bootstrap()
    strong = ledger.publish(7)
    registry = snapshot_registry(ledger.state, {strong: (2_000, 9_000), "gone": (1_000,)})
    assert registry != snapshot_registry(ledger.state, {})
    (model,) = build_models_view(registry, 10_000).models
    assert model.promoted_s == (8.0, 1.0)


def test_model_without_matches_is_unrated() -> None:
    ledger = Ledger.bootstrap()
    ledger.publish(7)
    (model,) = build_models_view(snapshot_registry(ledger.state, {}), 10_000).models
    assert (model.rating.elo, model.rating.games, model.verdict) == (None, 0, None)


@pytest.mark.parametrize(
    ("loops", "healthy", "fragment"),
    [
        ((make_loop("a", True), make_loop("b", True)), True, "2 background loops"),
        ((make_loop("a", True), make_loop("b", None)), None, "starting: loop b"),
        ((make_loop("a", None), make_loop("b", None)), None, "starting: loop a (and 1 more)"),
        (
            (make_loop("a", None), make_loop("b", False, "broke"), make_loop("c", False)),
            False,
            "loop b: broke",
        ),
    ],
)
def test_node_health_reflects_least_healthy_background_loop(
    loops: tuple[LoopView, ...], healthy: bool | None, fragment: str
) -> None:
    actual, reason = assess_node_health(loops)
    assert actual is healthy
    assert fragment in reason


def render_metrics(status: StatusView | None) -> bytes:
    return generate_latest(StatusCollector(status))


def test_metrics_omit_unknown_values() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    status = make_status(
        ledger, make_observation(loops=(make_loop("worker", False), make_loop("http", None)))
    )
    text = render_metrics(status).decode()
    assert 'ringrift_games_total{config="hex8_2p"} 32.0' in text
    assert "ringrift_slots 2.0" in text
    assert 'ringrift_loop_healthy{loop="worker"} 0.0' in text
    assert 'ringrift_loop_healthy{loop="http"}' not in text
    assert "ringrift_memory_percent" not in text
    assert render_metrics(None) == b""


def test_status_marks_a_configuration_that_the_settings_omit() -> None:
    ledger = Ledger.bootstrap()
    for selected in (CONFIG, "square19_4p"):
        shares = Shares({}, {}, {}, settings=PipelineSettings(configs=(selected,)))
        observation = dataclasses.replace(make_observation(), shares=shares)
        (config,) = make_status(ledger, observation).configs
        assert config.removed == (selected != CONFIG)


def test_status_reports_the_games_that_fine_tuning_waits_for() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(
        c.ImportNetwork(
            config=CONFIG, model=sha(7), bytes=9, parent=None, state=None, source="S", by="n"
        )
    )
    shares = Shares({}, {}, {}, settings=PipelineSettings())
    observation = dataclasses.replace(make_observation(), shares=shares)
    ledger.register(1, games=100)
    (config,) = make_status(ledger, observation).configs
    assert config.fine_tuning_games_due == 200
    ledger.register(2, games=200)
    (config,) = make_status(ledger, observation).configs
    assert config.fine_tuning_games_due is None


def test_imported_model_has_origin_but_no_training_statistics() -> None:
    ledger = Ledger.bootstrap()
    command = c.ImportNetwork(
        config=CONFIG, model=sha(5), bytes=9, parent=None, state=None, source="gpu-3, last winter",
        by="ada",
    )  # fmt: skip
    ledger.do(command)
    (model,) = build_models_view(snapshot_registry(ledger.state, {}), 10_000).models
    assert model.origin == "imported from gpu-3, last winter by ada"
    assert (model.training, model.games_seen, model.status) == (None, 0, "candidate")
    assert model.origin in to_plain(describe_training(NO_MODELS, model)[0])
    assert model.origin in format_new_model(model)
