"""Starting game configurations from the built-in models, and naming them in actions."""

import tempfile
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from ringrift import builtin
from ringrift.cluster.pipeline.evaluation.candidates import CandidateLifecycle
from ringrift.cluster.pipeline.evaluation.evaluators import Evaluators
from ringrift.cluster.pipeline.models.initial_models import (
    list_configs_awaiting_builtin,
    list_configs_behind_builtin,
)
from ringrift.cluster.pipeline.models.parents import select_lineage
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.node.api.references import read_builtin_model
from ringrift.node.services.builtin_models import BuiltinImporter
from ringrift.settings.profile import list_builtin_profiles, load_settings
from ringrift.settings.schema import PipelineSettings, Settings
from ringrift.stats.ladder import load_ladder
from ringrift.wire.actions import AddEvaluation, SetChampion
from ringrift.wire.presets import TRUNKS
from ringrift.wire.views import GainView, TrendView
from tests.support.cluster.state.cluster import CONFIG, Ledger, sha
from tests.support.node.api.operator_actions import perform
from tests.support.node.context import fake_context
from tests.support.node.process import PROFILE, NodeProcess

EARLIER_BUILTIN = "bddefa261028218c1b4ae3413b17d95cab8ac5155d58e254ee54af38fd5097ba"
"""The `hex8_2p` model of release 0.6.0."""
OTHER = "square8_3p"
SETTINGS = PipelineSettings(configs=(CONFIG, OTHER), initial_models="builtin")


def new_cluster(state_format: int = NEWEST) -> Ledger:
    ledger = Ledger.bootstrap(state_format)
    ledger.do(c.SetConfigMode(config=OTHER, mode="active", by="n"))
    return ledger


def import_model(ledger: Ledger, model: str, source: str = "test") -> None:
    ledger.do(
        c.ImportNetwork(
            config=CONFIG,
            model=model,
            bytes=5000,
            parent=None,
            state=None,
            source=source,
            architecture=TRUNKS["scout"],
            by="n",
        )
    )


def test_only_personal_profiles_start_from_random_weights():
    starts = {
        name: load_settings(name, {}).pipeline.initial_models for name in list_builtin_profiles()
    }
    assert {name for name, start in starts.items() if start == "random"} == {"laptop", "mac"}


def test_only_active_configurations_without_any_model_get_one():
    ledger = new_cluster()
    assert list_configs_awaiting_builtin(ledger.state, SETTINGS) == [CONFIG, OTHER]
    for change in ({"initial_models": "random"}, {"warm_start": "heuristic-3"}):
        assert list_configs_awaiting_builtin(ledger.state, replace(SETTINGS, **change)) == []
    ledger.publish(1)
    assert list_configs_awaiting_builtin(ledger.state, SETTINGS) == [OTHER]
    ledger.do(c.SetConfigMode(config=OTHER, mode="paused", by="n"))
    assert list_configs_awaiting_builtin(ledger.state, SETTINGS) == []


def test_selfplay_waits_for_the_import():
    ledger = new_cluster()

    def list_queued() -> set[str]:
        shares = ShareAllocator().compute(ledger.state, SETTINGS, None, 5_000)
        return {it.config for it in SelfplayScheduler().decide(ledger.state, SETTINGS, 4, shares)}

    assert list_queued() == set()
    import_model(ledger, sha(1))
    assert list_queued() == {CONFIG}


def test_builtin_model_is_promoted_without_a_match_even_after_an_interruption():
    ledger = new_cluster()
    import_model(ledger, read_builtin_model(CONFIG).sha256, builtin.NAME)
    evaluators = Evaluators(ledger.state, Settings("test", pipeline=SETTINGS))
    assert CandidateLifecycle(Random(0)).observe(evaluators, 1, 0.0, 0).schedule_matches() == []
    assert CONFIG in list_configs_awaiting_builtin(ledger.state, SETTINGS)
    for action in (SetChampion(CONFIG, builtin.NAME), SetChampion(CONFIG)):  # Then a rollback.
        perform(ledger, action)
        assert CONFIG not in list_configs_awaiting_builtin(ledger.state, SETTINGS)


def test_other_architecture_trains_from_scratch_on_its_games():
    ledger = new_cluster()
    import_model(ledger, sha(1))
    assert [command.model for command in choose_selfplay_models(ledger.state)] == [sha(1)]
    settings = replace(SETTINGS, network="tiny")
    assert select_lineage(ledger.state, CONFIG, settings) == ([], "tiny")


def test_missing_file_is_reported_and_does_not_block_other_configurations(monkeypatch, tmp_path):
    (tmp_path / f"{OTHER}.safetensors").symlink_to(builtin.get_model_path(OTHER))
    monkeypatch.setattr(builtin, "DIRECTORY", tmp_path)
    ledger = new_cluster()
    imported: list[str] = []

    async def act(request: SetChampion) -> None:
        imported.append(read_builtin_model(request.config).config)

    node = fake_context(state=lambda: ledger.state, settings=Settings("test", pipeline=SETTINGS))
    importer = BuiltinImporter(node, SimpleNamespace(act=act), lambda: None)
    assert str(tmp_path / f"{CONFIG}.safetensors") in trio.run(importer.import_missing)
    assert imported == [OTHER]


def list_challenges(ledger: Ledger, lead: GainView | None, settings=SETTINGS) -> list[str]:
    imported: list[str] = []

    async def import_builtin(config: str) -> None:
        imported.append(config)
        import_model(ledger, read_builtin_model(config).sha256, builtin.NAME)

    profile = Settings("test", pipeline=replace(settings, configs=(CONFIG,)))
    node = fake_context(state=lambda: ledger.state, settings=profile)
    view = SimpleNamespace(trends={CONFIG: TrendView(over_builtin=lead)})
    importer = BuiltinImporter(node, SimpleNamespace(import_builtin=import_builtin), lambda: view)
    for _ in range(2):
        assert trio.run(importer.import_missing) == ""
    return imported


@pytest.mark.parametrize(
    ("lead", "expected"),
    [(GainView(-300, 80), [CONFIG]), (GainView(-100, 80), []), (GainView(200, 20), []), (None, [])],
)
def test_only_a_clearly_weaker_champion_is_challenged_and_only_once(lead, expected):
    ledger = new_cluster()
    trained = ledger.publish(1)
    perform(ledger, SetChampion(config=CONFIG, model=trained))
    assert list_challenges(ledger, lead, replace(SETTINGS, initial_models="random")) == []
    assert list_challenges(ledger, lead) == expected
    assert ledger.state.configs.rows[CONFIG].champion == trained


def start_from(model: str) -> Ledger:
    ledger = new_cluster()
    import_model(ledger, model, builtin.NAME)
    perform(ledger, SetChampion(config=CONFIG, model=model))
    return ledger


def test_earlier_builtin_model_is_challenged_whatever_its_rating():
    assert list_challenges(start_from(EARLIER_BUILTIN), GainView(10, 50)) == [CONFIG]
    assert list_challenges(start_from(read_builtin_model(CONFIG).sha256), GainView(0, 0)) == []


def test_earlier_builtin_model_keeps_its_rating():
    registry = snapshot_registry(start_from(EARLIER_BUILTIN).state, {})
    (model,) = build_models_view(registry, 0).models
    assert model.rating.elo > load_ladder(CONFIG)["anchor-32"].elo


def test_trial_run_that_ended_before_its_first_champion_is_challenged():
    ledger = new_cluster()
    ledger.publish(1)
    assert list_challenges(ledger, None) == [CONFIG]


@pytest.mark.compatibility
def test_challenge_waits_for_the_end_of_an_upgrade():
    ledger = new_cluster(NEWEST - 1)
    ledger.publish(1)
    assert list_configs_behind_builtin(ledger.state, SETTINGS, {}) == []


def test_only_promotion_imports_it_into_an_existing_cluster():
    ledger = new_cluster()
    trained = ledger.publish(1)
    perform(ledger, SetChampion(config=CONFIG, model=trained))
    match = AddEvaluation(config=CONFIG, opponent="builtin", model=trained)
    perform(ledger, match)
    assert list(ledger.state.models.rows) == [trained]
    perform(ledger, SetChampion(config=CONFIG, model="builtin"))
    packaged = read_builtin_model(CONFIG).sha256
    assert ledger.state.configs.rows[CONFIG].champion == packaged
    perform(ledger, match)
    assert [item.payload.opponent for item in ledger.state.work.pending()] == [
        builtin.get_baseline_name(packaged),
        packaged,
    ]


@pytest.mark.extended
def test_new_node_promotes_the_builtin_models_and_plays_them():
    with tempfile.TemporaryDirectory(prefix="ringrift-") as directory:
        site = NodeProcess(Path(directory))
        extra = f'initial_models = "builtin"\nconfigs = ["{CONFIG}", "{OTHER}"]\n'
        site.profile.write_text(PROFILE + extra)
        with site.client, site.running("ringrift.node"):
            site.until(lambda s: sum(bool(it.champion and it.games) for it in s.configs) == 2)
            models = site.client.models().models
    first = {model.config: model for model in models if model.generation == 1}
    assert first.keys() == {CONFIG, OTHER}
    for config, model in first.items():
        assert model.sha256 == read_builtin_model(config).sha256
        assert model.verdict.decision == "promoted"
        assert model.architecture == TRUNKS["scout"]
