"""Data written by released versions still loads with the same meaning; see README.md."""

import json
import shutil
import tempfile
from contextlib import closing
from pathlib import Path

import pytest
import trio
from msgspec import UNSET, UnsetType, defstruct

from ringrift.base.clock import SystemClock
from ringrift.base.disk import RealDisk
from ringrift.cluster.state import formats
from ringrift.cluster.state.commands import JoinMember, decode_command, encode_command
from ringrift.cluster.state.messages import Message
from ringrift.cluster.state.models import Imported
from ringrift.cluster.state.results import Done
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.table import encode_row
from ringrift.cluster.state.work import RATING_PREFIX, Needs, ServedOutcome
from ringrift.engine.config import Config
from ringrift.node.api.settings import build_settings_view
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.history import History
from ringrift.node.lifecycle.backup import load
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.node.raft.autopilot import plan_format_upgrade
from ringrift.node.raft.log import Log
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.ready import HardState, SnapshotMetadata
from ringrift.node.raft.storage import RecoveredState, Storage
from ringrift.ops.learn.directory import RunDirectory
from ringrift.ops.learn.legacy.conversion import convert_legacy_run
from ringrift.settings.directory import NodePaths
from ringrift.settings.schema import Settings
from ringrift.train.data.shards import read_shard
from ringrift.train.network.weights import load_weights
from ringrift.wire.events import NodeStarted
from ringrift.wire.job import ShardQuality
from ringrift.wire.votes import verify_votes
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import CLUSTER_ID, CONFIG, make_boot, sha
from tests.support.node.process import NodeProcess
from tests.support.node.raft.single_voter import open_single_voter

HERE = Path(__file__).parent
BOARD = Config.parse(CONFIG)


def recover_fixture(name: str, tmp_path: Path) -> RecoveredState:
    shutil.copytree(HERE / name, tmp_path / name)
    return Storage.recover(RealDisk(tmp_path / name), CLUSTER_ID, "n")[1]


@pytest.mark.extended
def test_format_1_log_replays_to_the_same_state(tmp_path: Path) -> None:
    shutil.copytree(HERE / "log", tmp_path / "log")
    log = Log.recover(RealDisk(tmp_path / "log"), bytes.fromhex(CLUSTER_ID), sealed=0)
    state = ClusterState()
    for entry in log.entries(0):
        assert encode_command(decode_command(entry.command)) == entry.command
        state.apply(entry)
    # The digest covers all rows, including command results. If it changes, mixed-version clusters
    # diverge, so the change needs a new state format.
    assert state.marks == {1000: "7773fcf43908e5aa6ab110572f33de996bc119382507253efa87dff31b4a04ff"}
    assert state.digest() == "424dcb0ab9f91e276360433d8458b4603fb798e515fc6faa79c22e37222f4a7b"


def test_format_2_log_replays_to_the_same_state(tmp_path: Path) -> None:
    recovered = recover_fixture("format-2", tmp_path)
    for entry in recovered.entries:
        assert encode_command(decode_command(entry.command)) == entry.command
        recovered.state.apply(entry)
    state = recovered.state
    assert state.parameters.current.format == 2
    assert state.models.rows[sha(6)].matches[sha(5)].histogram == (8, 18, 14)
    assert [*state.shards.rows] == [sha(2)]
    assert state.digest() == "6ea177c716210f66b9a60e8e188f17c8d2cdc7fe39297ffcbb2505734385202b"


def test_format_3_log_replays_to_the_same_state(tmp_path: Path) -> None:
    recovered = recover_fixture("format-3", tmp_path)
    for entry in recovered.entries:
        assert encode_command(decode_command(entry.command)) == entry.command
        recovered.state.apply(entry)
    state = recovered.state
    assert state.shards.by_age(CONFIG) == [sha(3), sha(4), sha(5)]
    assert state.shards.totals_for(CONFIG).games == 5 * 32  # Includes two retired shards.
    held = {file.sha256: file.holders for file in state.needed_files()}
    both = dict.fromkeys((sha(6), sha(106)), ("m", "n"))
    mine = dict.fromkeys((sha(5), sha(8), sha(9), sha(108), sha(109)), ("n",))
    assert held == both | mine | {sha(3): ("m",), sha(4): ()}
    assert [model.sha256 for model in state.models.for_config(CONFIG)] == [
        sha(5),
        sha(6),
        sha(8),
        sha(9),
    ]
    assert state.configs.rows[CONFIG].champion == sha(6)
    assert state.settings.value("pipeline.batch_size") == "128"
    assert [item.left for item in state.work.pending()] == [sha(200)]
    assert state.digest() == "27dd99b8c8af37a7dd3b8c97489a86db7d021ee7c60d56a0c3f44573b22d3e8a"


def test_format_4_log_replays_to_the_same_state(tmp_path: Path) -> None:
    recovered = recover_fixture("format-4", tmp_path)
    for entry in recovered.entries:
        assert encode_command(decode_command(entry.command)) == entry.command
        recovered.state.apply(entry)
    state, source = recovered.state, "gpu-3"
    assert state.shards.totals_for(CONFIG).games == 2 * 32
    models = state.models.for_config(CONFIG)
    assert [(model.sha256, model.training is None) for model in models] == [
        (sha(5), True), (sha(6), True), (sha(7), False),
    ]  # fmt: skip
    assert models[0].imported == Imported(source, "n", 1005, sha(105))
    assert models[1].imported == Imported(source, "n", 1006, None)
    assert (models[1].parent, models[1].holders) == (sha(5), ())
    assert state.members.rows["n"].circuit == "training"
    assert state.configs.rows[CONFIG].champion == sha(5)
    assert state.digest() == "8591ef9861ac4c7035ce1c0e784b611e78900f1002bb75b578100d89d2aab3d2"


def test_format_5_log_replays_to_the_same_state(tmp_path: Path) -> None:
    recovered = recover_fixture("format-5", tmp_path)
    for entry in recovered.entries:
        assert encode_command(decode_command(entry.command)) == entry.command
        recovered.state.apply(entry)
    work = recovered.state.work
    assert [item.needs for item in work.pending()] == [Needs(gpu=True, memory_bytes=7)]
    assert [item.needs for item in work.claimed()] == [Needs(gpu=False, memory_bytes=7)]
    digest = "686d06eefa7d32761931ba689b85e4a4b6e35ff846f7284e31ff3ea3d0c6c77c"
    assert recovered.state.digest() == digest


def test_format_6_log_replays_to_the_same_state(tmp_path: Path) -> None:
    recovered = recover_fixture("format-6", tmp_path)
    for entry in recovered.entries:
        assert encode_command(decode_command(entry.command)) == entry.command
        recovered.state.apply(entry)
    shards = recovered.state.shards.rows
    assert {sha256: row.facts.quality for sha256, row in shards.items()} == {
        sha(2): ShardQuality(32.0, 0.75, 11), sha(3): ShardQuality(None, None, 0), sha(4): UNSET,
    }  # fmt: skip
    trained = [model.training for model in recovered.state.models.for_config(CONFIG)]
    assert [outcome.architecture for outcome in trained if outcome is not None] == ["4 × 48", UNSET]
    assert recovered.state.configs.rows[CONFIG].teacher == "heuristic-3"
    digest = "077e5341d82b1b554ee64d9ecd71537d049b3ad3d79b41b734677d5f9312e303"
    assert recovered.state.digest() == digest


def test_format_7_log_replays_to_the_same_state(tmp_path: Path) -> None:
    recovered = recover_fixture("format-7", tmp_path)
    for entry in recovered.entries:
        assert encode_command(decode_command(entry.command)) == entry.command
        recovered.state.apply(entry)
    rows = recovered.state.work.rows
    presets = [getattr(rows[number].payload, "preset", None) for number in sorted(rows)]
    assert presets == ["v2", UNSET, "v3"]
    digest = "2fce0fcee590c2dfb98dea4e11ee7a31f4ed73841af8916596ab5ef0dab9561f"
    assert recovered.state.digest() == digest


def test_format_8_log_replays_to_the_same_state(tmp_path: Path) -> None:
    recovered = recover_fixture("format-8", tmp_path)
    events = []
    for entry in recovered.entries:
        assert encode_command(decode_command(entry.command)) == entry.command
        events += recovered.state.apply(entry).events
    assert events[-2:] == [
        NodeStarted(node="m", boot=1),
        NodeStarted(node="m", boot=2, after="killed by SIGKILL"),
    ]
    digest = "cae072f4dfc38cc5eda412f2673c6c326e551e6fdec97f9eb73b04e0b26211d2"
    assert recovered.state.digest() == digest


def test_format_9_log_replays_to_the_same_state(tmp_path: Path) -> None:
    recovered = recover_fixture("format-9", tmp_path)
    for entry in recovered.entries:
        assert encode_command(decode_command(entry.command)) == entry.command
        recovered.state.apply(entry)
    assert [getattr(item.payload, "preset", None) for item in recovered.state.work.pending()] == [
        "scout"
    ]
    digest = "79326f3dfa769890110edd0cbc455b3d7a0987850885bf08fc5b8d91a7bd99fc"
    assert recovered.state.digest() == digest


def test_format_10_log_replays_to_the_same_state(tmp_path: Path) -> None:
    recovered = recover_fixture("format-10", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        assert encode_command(decode_command(entry.command)) == entry.command
        state.apply(entry)
    state.check()
    assert [shard.imported_from for shard in state.shards.dropped(CONFIG)] == ["S"]
    assert [model.sha256[0] for model in state.models.for_config(CONFIG) if model.rolled_back] == [
        "a",
        "c",
    ]
    assert [row.id for row in state.members.rows.values() if row.left] == ["o"]
    assert [token.uses for token in state.tokens.rows.values()] == [2]
    assert state.digest() == "8609d12c2294b35d81d8b21e2a3d45d3b667a056ef8b8bb5460657b4a29ec1b4"


def test_format_11_log_keeps_earlier_text_and_setting_history(tmp_path: Path) -> None:
    recovered = recover_fixture("format-11", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    assert {type(line.result) for line in state.audit.rows.values()} == {str, Message}
    views = {view.name: view for view in build_settings_view(state, Settings(profile="")).settings}
    assert [change.value for change in views["pipeline.batch_size"].history] == ["16", "32"]
    assert state.digest() == "482897de059748520c5dcd29e28c4913179c6e2e0441be3571d4051eae2555ad"


def test_format_12_log_keeps_transfers_and_job_options(tmp_path: Path) -> None:
    recovered = recover_fixture("format-12", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    assert state.models.for_config("square8_2p")[0].transferred_from == "hex8_2p"
    training, selfplay = sorted(state.work.pending(), key=lambda item: -item.id)
    assert (selfplay.payload.options.temperature, training.payload.weighting) == (1.5, "late_game")
    assert state.digest() == "7562140c6e55258a70ae11295ccfb21b8d0c8989140a83b5a5cd222e068d02e8"


def test_format_13_log_keeps_tracks_and_both_selfplay_models(tmp_path: Path) -> None:
    recovered = recover_fixture("format-13", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    small, large = state.models.for_config("hex8_2p")
    row = state.configs.rows["hex8_2p"]
    assert (large.track, row.generator, row.cpu_generator) == ("gpu", large.sha256, small.sha256)
    assert state.digest() == "f356f252c4e2c7efdd1dbbf5fe3e57766a91e7a92df4d63aafbcc8bec66428c0"


def test_format_14_log_keeps_certificates_panels_and_quarantine(tmp_path: Path) -> None:
    recovered = recover_fixture("format-14", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    champion = state.models.rows[state.configs.rows["hex8_2p"].champion]
    verify_votes(champion.verdict.certificate)
    assert state.panels.rows and any(row.is_quarantined for row in state.members.nodes())
    assert state.digest() == "a9cade34c275a890f8e961cfb500c55a362cc28135d3a3f0969b3a9e44b976f1"


def test_format_15_log_keeps_tallies_failures_and_frozen_matches(tmp_path: Path) -> None:
    recovered = recover_fixture("format-15", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    (test,) = state.tallies.rows.values()
    assert test.is_fallback and [tally.nodes for tally in test.tallies] == [("n",), ("m", "p")]
    assert list(state.failures.list_failing("p")) == ["selfplay"]
    assert list(state.models.rows[test.champion].matches) == ["rating:heuristic-2"]
    assert state.digest() == "8ea0c94e8dad94749ea405124f14e29a337b77e7822d9b0158276c01d9cb01f1"


def test_format_15_log_keeps_archived_evidence(tmp_path: Path) -> None:
    recovered = recover_fixture("format-15-evidence", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    champion = state.models.rows[state.configs.rows["hex8_2p"].champion]
    assert not champion.verdict.has_details and len(state.models.evidence_files) == 1
    assert state.digest() == "db1409d5938c6cad0a966e650180aac6a7c6908bf6c699e15ca39194567f6797"


def test_format_16_log_keeps_the_cpu_champion_and_shard_costs(tmp_path: Path) -> None:
    recovered = recover_fixture("format-16-cpu", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    assert state.configs.rows[CONFIG].cpu_champion == "c" * 64
    assert next(state.shards.newest_first(CONFIG)).facts.cost_ms == 9_000
    assert len(list(state.work.claimed_by("n"))) == 2
    assert state.digest() == "a70693302f44436b5ec32c97de80d4cae971d29708964035785afdd253202a16"


def test_format_16_log_keeps_checks_and_withdrawn_results(tmp_path: Path) -> None:
    recovered = recover_fixture("format-16", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    assert [row.id for row in state.members.nodes() if row.failed_check] == ["m"]
    assert list(state.passed_checks.rows) == ["n"] and len(state.shards.dropped(CONFIG)) == 1
    champion = state.models.rows[state.configs.rows[CONFIG].champion]
    assert [tally.nodes for tally in state.list_tallies(champion)] == [("m",)]
    assert state.digest() == "bac70d0ba8270357733b59abedfb5c03479a89e6130e58f894eb92c547dac15d"


def test_format_17_log_keeps_the_history_of_the_cpu_champion(tmp_path: Path) -> None:
    recovered = recover_fixture("format-17-titles", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    assert state.configs.cpu_histories[CONFIG].former == ("a" * 64,)
    assert state.digest() == "1370212dcd2e309f783a146c1f12418ba1f7ad6bc14a607f9591ac199a5b1d1b"


def test_format_17_log_keeps_a_model_with_newer_lookahead_features(tmp_path: Path) -> None:
    recovered = recover_fixture("format-17", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    assert list(state.models.rows) == ["a" * 64]
    assert state.digest() == "4a7be912c5dc89802e1ff2df71f9ee56dfb1dff02533d0cf80a7b66f958b71c6"


def test_format_18_log_keeps_both_titles_and_their_tests(tmp_path: Path) -> None:
    recovered = recover_fixture("format-18", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    row = state.configs.rows[CONFIG]
    assert row.champion == row.cpu_champion == "b" * 64
    assert state.models.title_tests["b" * 64] == {"cpu-champion": "a" * 64}
    assert state.digest() == "13522e5ca8eb278fb61c7d6593fd771fcbbb88af2591cb25eea4018e8d21dc73"


def test_format_19_log_keeps_the_duration_of_each_job(tmp_path: Path) -> None:
    recovered = recover_fixture("format-19", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    (match,) = state.work.matching(CONFIG, "evaluation")
    assert match.claim is not None and match.claim.job_ms == 9_000
    assert state.digest() == "a85f16977ac0ac471bafda5569d0712f55933cc22d3e1a15e0495b2244255a41"


def test_format_19_log_keeps_the_search_rule_of_selfplay(tmp_path: Path) -> None:
    recovered = recover_fixture("format-19-search", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    (item,) = state.work.pending()
    assert item.payload.rule == "best-first"
    assert state.digest() == "14e4087e3ca4cabd035e05da61a24ea8b0035f473b6ffcc540d2f9623cfdeb26"


def test_format_19_log_keeps_a_continued_import_and_a_served_match(tmp_path: Path) -> None:
    recovered = recover_fixture("format-19-models", tmp_path)
    state = recovered.state
    for entry in recovered.entries:
        state.apply(entry)
    state.check()
    imported, trained = state.models.for_config(CONFIG)
    assert imported.imported.earlier_games == 5_000
    assert isinstance(trained.matches[RATING_PREFIX + imported.sha256], ServedOutcome)
    assert state.digest() == "8a23e75c7c36078d6e8a6ea29b52e6e2d4639cb169ac2bdd013a430297de8a86"


def test_voter_directory_recovers_its_snapshot_and_log_tail(tmp_path: Path) -> None:
    recovered = recover_fixture("log", tmp_path)
    assert recovered.hard_state == HardState(2, "n") and recovered.origin == SnapshotMetadata(
        1000, 1, ("m", "n", "o")
    )
    for entry in recovered.entries:
        recovered.state.apply(entry)
    assert recovered.state.index == 1400
    assert recovered.state.digest().startswith("424dcb0ab9f9")


def test_saved_snapshot_loads_with_the_same_contents() -> None:
    saved = load(HERE / "cluster.snap")
    state = saved.state
    state.check()
    assert state.digest() == "77c21a8ef2504afcb43e58b3bf984a1a80ea517fad533235d5734257782eac21"
    assert {name: len(table) for name, table in state.tables().items()} == {
        "charter": 1, "members": 5, "tokens": 6, "sessions": 3, "models": 8, "totals": 1,
        "shards": 25, "configs": 1, "work": 46, "audit": 37, "retired": 0,
        "settings": 0, "panels": 0, "abandonments": 0, "tallies": 0, "failures": 0,
        "evidence_files": 0, "passed_checks": 0, "decided_tallies": 0, "cpu_histories": 0,
        "title_tests": 0,
    }  # fmt: skip
    assert state.shards.totals_for(CONFIG).games == 483
    assert sum(len(model.matches) for model in state.models.rows.values()) == 5
    assert state.parameters.current.timing == "lan"


def test_unset_new_field_does_not_change_row_encoding() -> None:
    for name, table in load(HERE / "cluster.snap").state.tables().items():
        for key, row in table.items():
            # From 16 declared fields, msgspec writes a longer map header, even if some are unset.
            room = 1 if row.__struct_config__.array_like else 15 - len(row.__struct_fields__)
            assert room >= 0, f"{name} is full; add the field to one of its nested structs"
            if room == 0:
                continue
            added = [("added", int | UnsetType, UNSET)]
            grown = defstruct(
                type(row).__name__, added, bases=(type(row),), frozen=True, kw_only=True
            )
            fields = {field: getattr(row, field) for field in row.__struct_fields__}
            assert encode_row(key, grown(**fields)) == encode_row(key, row), name
            whole = {name: () if value is UNSET else value for name, value in fields.items()}
            assert encode_row(key, grown(**whole, added=7)) != encode_row(key, row), name


def test_standalone_directory_keeps_its_games_models_and_history(tmp_path: Path) -> None:
    paths = NodePaths(shutil.copytree(HERE / "laptop", tmp_path / "laptop"))
    state, blobs = inspect_log(paths).state, BlobStore(paths.blobs)
    config = state.configs.rows[CONFIG]
    assert (config.mode, config.generation) == ("paused", 3)
    assert config.champion is not None and config.champion.startswith("f85424ad")
    assert [len(model.matches) for model in state.models.for_config(CONFIG)] == [2, 0, 0]
    for model in state.models.rows:
        load_weights(blobs.path(model), BOARD, model)
    games = [len(read_shard(blobs.path(shard), shard)[1]) for shard in state.shards.rows]
    assert sum(games) == state.shards.totals_for(CONFIG).games == 65

    with closing(History(paths.history)) as history:
        assert history.applied_index == 65 and len(history.recent(1_000, None)) == 68
        assert sum(count for _, _, count in history.list_games_since(0)) == 65


@pytest.mark.extended
def test_legacy_learn_run_migrates_without_data_loss(tmp_path: Path) -> None:
    run = shutil.copytree(HERE / "learn", tmp_path / "learn")
    assert round(convert_legacy_run(RunDirectory(run)).elapsed_s) == 134
    paths = NodePaths(run)
    state, blobs = inspect_log(paths).state, BlobStore(paths.blobs)
    totals, row = state.shards.totals_for(CONFIG), state.configs.rows[CONFIG]
    assert (totals.games, totals.full_rows, row.generation) == (105, 1702, 3)
    assert row.rows_fitted == max(model.rows_seen for model in state.models.for_config(CONFIG))
    models = state.models.for_config(CONFIG)
    assert [len(model.matches) for model in models] == [1, 0, 0]
    assert models[0].matches["random-1"].histogram == (0, 6, 14)
    for model in models:
        load_weights(blobs.path(model.sha256), BOARD, model.sha256)
        load_weights(run / f"models/{model.sha256}.safetensors", BOARD, model.sha256)
    for sha256, shard in state.shards.rows.items():
        assert len(read_shard(blobs.path(sha256), sha256)[1]) == shard.facts.games


@pytest.mark.extended
def test_node_starts_from_released_data_and_rejects_a_newer_format() -> None:
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        site = NodeProcess(Path(directory))
        shutil.copytree(HERE / "laptop", site.data)
        with site.running("ringrift.node"):
            status = site.until(
                lambda reported: reported.leader_id is not None and bool(reported.configs)
            )
        assert (status.configs[0].games, status.configs[0].mode) == (65, "paused")

        known = formats.NEWEST
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(formats, "NEWEST", known + 1)
            trio.run(raise_format, site.data)
        assert site.startup_error("ringrift.node") == (
            f"ringrift: The cluster uses state format {known + 1}, but this version of ringrift "
            f"supports up to {known}. Upgrade ringrift on this machine."
        )
        site.client.close()


async def raise_format(data: Path) -> None:
    """Upgrade the state format, as a newer version does on its first boot."""

    identity = json.loads((data / "identity.json").read_text())
    node, cluster_id = identity["node_id"], identity["incarnation"]
    disk = RealDisk(data / "log")
    voter = await open_single_voter(
        disk, SystemClock(), run_inline, node_id=node, cluster_id=cluster_id
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(voter.run)
        session = Proposer(voter, SystemClock(), node, identity["boot"] + 1)
        boot = make_boot(identity["boot"] + 1, supports=formats.NEWEST)
        await session.propose(JoinMember(node=node, name=node, boot_record=boot))
        for upgrade in plan_format_upgrade(voter.state, frozenset()):
            assert isinstance((await session.propose(upgrade)).result, Done)
        nursery.cancel_scope.cancel()


def test_prerelease_data_directory_opens(tmp_path: Path) -> None:
    recovered = recover_fixture("before", tmp_path)
    for entry in recovered.entries:
        recovered.state.apply(entry)
    assert (recovered.state.index, recovered.state.digest()) == (
        58,
        "7cbbe9dd1985dda0a996859ae6add4b77e19004e113ea7d7f5a6610b953187a3",
    )
    assert recovered.state.configs.rows[CONFIG].champion == sha(5)
    # These rows had fewer fields, so check that they survive a new snapshot.
    again = Loader(CLUSTER_ID)
    for chunk in recovered.state.snapshot(CLUSTER_ID):
        again.feed(chunk)
    assert ClusterState.from_snapshot(again).digest() == recovered.state.digest()
