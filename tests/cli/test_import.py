"""Test that `ringrift import` registers valid files and leaves no partial imports."""

import dataclasses
import gzip
import lzma
import os
import shutil
import signal
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from msgspec import UNSET
from msgspec.structs import asdict, replace

from ringrift.cli.imports import import_files
from ringrift.cli.main import exit_on_error
from ringrift.cli.selfplay import selfplay
from ringrift.client import node_socket_path
from ringrift.cluster.state import commands
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.shards import ShardFacts
from ringrift.engine import trace
from ringrift.engine.config import Config
from ringrift.node.api.actions import build_command
from ringrift.node.data.blobs import BlobStore
from ringrift.ops.imports import games as import_games
from ringrift.ops.imports.index import INDEX_NAME, ImportIndex
from ringrift.train.base.model_export import ExportMetadata
from ringrift.train.data.archive.conversion import Converter
from ringrift.train.data.shards import read_shard, write_shard
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.wire.actions import ImportGames, ImportNetwork
from ringrift.wire.views import ErrorView
from tests.support.cli import ringrift
from tests.support.cluster.state.cluster import Ledger
from tests.support.fake_node import FakeNode, fake_node
from tests.support.paths import ROOT
from tests.support.shards import invert_values
from tests.support.train.legacy_games import PlayedGame, play_games, write_database, write_jsonl
from tests.support.train.model_files import add_export_metadata

LEARN = ROOT / "tests/released/learn"
SHARD = sorted((LEARN / "shards").glob("*.shard"))[0]
(MODEL,), (OPTIMIZER,) = LEARN.glob("models/244e50a0*"), LEARN.glob("models/4484e8bd*")


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:  # tmp_path may exceed 107 bytes
        yield Path(folder)


@pytest.fixture
def ledger() -> Ledger:
    return Ledger.bootstrap()


def publish(node: FakeNode, ledger: Ledger) -> None:
    chunks = ledger.state.snapshot("0" * 32)
    node.raw["/snapshot"] = (200, b"".join(len(c).to_bytes(4, "big") + c for c in chunks))


@pytest.fixture
def node(data: Path, ledger: Ledger) -> Iterator[FakeNode]:
    """A fake node that applies imports to a real cluster state."""
    with fake_node(node_socket_path(data)) as server:
        record = server.respond

        def respond(method: str, target: str, body: bytes):
            reply = record(method, target, body)
            request, more = server.actions[-1], {"bytes": 1}
            if isinstance(request, ImportGames):
                more = {"shard": ShardFacts(**asdict(request.shard), bytes=1)}
            result = ledger.do(build_command(request, ledger.state, "n", **more))
            publish(server, ledger)
            return (409, ErrorView(error=str(result))) if isinstance(result, Refused) else reply

        server.respond = respond
        publish(server, ledger)
        yield server


def run_import(*files: Path, data: Path, source: str | None = None) -> int:
    try:
        with exit_on_error():
            import_files(*files, data=data, source=source)
    except SystemExit as end:
        assert isinstance(end.code, int)
        return end.code
    return 0


def stored_hashes(data: Path) -> set[str]:
    return BlobStore(data / "blobs").hashes()


@pytest.mark.extended
def test_imported_files_are_stored_and_registered(
    node: FakeNode, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arriving = BlobStore(data / "blobs").new_incoming_path("0" * 64)
    arriving.write_bytes(b"on its way to the node")
    assert run_import(MODEL, SHARD, OPTIMIZER, data=data, source=" gpu-3,\nlast winter ") == 0
    model, games = node.actions
    assert isinstance(games, ImportGames) and isinstance(model, ImportNetwork)
    assert (games.shard.sha256, games.shard.games) == (SHARD.stem, 8)
    assert games.source == model.source == "gpu-3, last winter"
    assert (model.model, model.state) == (MODEL.stem, OPTIMIZER.stem)
    assert (model.config, model.parent) == ("hex8_2p", None)
    assert arriving.exists() and SHARD.exists()
    assert stored_hashes(data) == {SHARD.stem, MODEL.stem, OPTIMIZER.stem}
    captured = capsys.readouterr()
    assert captured.out.endswith("3 of 3 files imported.\n") and captured.err == ""


def test_exported_model_is_imported_under_its_original_hash(node, data, tmp_path):
    metadata = ExportMetadata(
        sha256=MODEL.stem,
        config="hex8_2p",
        generation=1,
        status="champion",
        games_seen=8,
        lineage=(),
        rating=None,
        anchor="random-1",
        anchor_elo=400.0,
    )
    (tmp_path / "champion").write_bytes(add_export_metadata(MODEL.read_bytes(), metadata))
    assert run_import(tmp_path / "champion", OPTIMIZER, data=data) == 0
    assert stored_hashes(data) == {MODEL.stem, OPTIMIZER.stem}


def test_json_reports_totals_and_errors(node: FakeNode, data: Path) -> None:
    done = ringrift("import", SHARD, data / "missing.shard", "--json", "--data", data)
    result = msgspec.json.decode(done.stdout)
    assert (done.returncode, result["files"], result["imported"]) == (2, 2, 1)
    assert "missing.shard" in result["errors"][0]


def test_shard_that_contradicts_its_outcomes_is_refused(node: FakeNode, data: Path, tmp_path):
    header, games = read_shard(SHARD)
    faulty = write_shard(tmp_path, header, list(map(invert_values, games)))
    assert (run_import(faulty.path, data=data), node.actions) == (2, [])


def test_source_defaults_to_the_file_name(node: FakeNode, data: Path) -> None:
    assert run_import(SHARD, data=data) == 0
    assert isinstance(node.actions[0], ImportGames) and node.actions[0].source == SHARD.name


def test_valid_files_are_imported_despite_invalid_ones(
    node: FakeNode, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    missing, same = data / "missing.shard", data / "same.shard"
    shutil.copy(SHARD, same)
    assert run_import(missing, OPTIMIZER, SHARD, same, data=data) == 2
    captured = capsys.readouterr()
    assert captured.out.endswith("1 of 4 files imported. Skipped 1.\n")
    first, second = captured.err.splitlines()
    assert str(missing) in first
    assert f"{same} is the same as {SHARD}." in captured.out
    assert str(OPTIMIZER) in second and MODEL.stem[:12] in second
    assert len(node.actions) == 1


@pytest.mark.extended
@pytest.mark.parametrize(("status", "code"), [(409, 2), (503, 1)])
def test_rejected_file_is_removed_from_the_store(
    node: FakeNode, data: Path, capsys: pytest.CaptureFixture[str], status: int, code: int
) -> None:
    node.raw["/actions"] = (status, msgspec.json.encode(ErrorView(error="Rejected")))
    assert run_import(SHARD, data=data) == code
    assert capsys.readouterr().err == f"{SHARD}: Rejected.\n"
    assert stored_hashes(data) == (
        set() if status == 409 else {SHARD.stem}
    )  # A 503 may still commit.
    BlobStore(data / "blobs").copy(SHARD, SHARD.stem)
    run_import(SHARD, data=data)
    assert stored_hashes(data) == {SHARD.stem}, "it was there before"


def test_corrupt_stored_file_is_replaced(node: FakeNode, data: Path) -> None:
    store = BlobStore(data / "blobs")
    store.copy(SHARD, SHARD.stem)
    store.path(SHARD.stem).write_bytes(b"RRSHARD\n")
    assert run_import(SHARD, data=data) == 0
    assert store.verify(SHARD.stem).stat().st_size == SHARD.stat().st_size


def test_import_preserves_minimum_free_disk_space(
    node: FakeNode,
    data: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("RINGRIFT_NODE_DISK_FLOOR_BYTES", str(2**53))
    assert run_import(SHARD, data=data) == 1
    assert "GB free" in capsys.readouterr().err
    assert (stored_hashes(data), node.actions) == (set(), [])


def test_missing_files_or_blank_source_are_rejected(data: Path) -> None:
    assert run_import(data=data) == 2
    assert run_import(SHARD, data=data, source=" ") == 2
    assert not (data / "blobs").exists()


def total_games(ledger: Ledger) -> int:
    return ledger.state.shards.totals_for("hex8_2p").games


def write_subset(folder: Path, picks: list[int], first: int = 0, **settings: int) -> Path:
    """Write some games of SHARD under its run ID, as another run with the same seed would."""
    header, games = read_shard(SHARD)
    chosen = [dataclasses.replace(games[pick], number=n) for n, pick in enumerate(picks, first)]
    header = replace(header, first_game=first, games=len(picks), **settings)
    return write_shard(folder, header, chosen).path


@pytest.mark.extended
@pytest.mark.parametrize("together", [True, False])
def test_games_are_deduplicated_across_runs_with_the_same_id(
    node, data, ledger, tmp_path, together
):
    shards = [
        write_subset(tmp_path, [0, 1]),
        write_subset(tmp_path, [2, 3], full_simulations=99),
        write_subset(tmp_path, [4, 1, 0]),
        write_subset(tmp_path, [5]),
        write_subset(tmp_path, [0, 6], first=10),
    ]
    for files in [shards] if together else [[shard] for shard in shards]:
        assert run_import(*files, data=data) == 0
    assert total_games(ledger) == 7
    assert [run_import(shard, data=data) for shard in shards] == [0] * len(shards)
    assert total_games(ledger) == 7
    assert stored_hashes(data) == set(ledger.state.shards.rows)


@pytest.mark.extended
def test_colliding_run_id_is_reassigned_once_and_printed(node, data, tmp_path, capsys):
    others = [write_subset(tmp_path, [n + 1], first=n, full_simulations=99) for n in range(2)]
    assert run_import(write_subset(tmp_path, [0]), data=data) == 0
    assert run_import(*others, data=data, source="attic") == 0
    original, second, third = (request.shard.run_id for request in node.actions)
    assert original != second == third
    output = capsys.readouterr().out
    assert second in output and "attic" in output


@pytest.mark.extended
@pytest.mark.parametrize("retired", [True, False])
def test_games_are_rejected_if_they_cannot_be_checked_for_duplicates(
    node, data, ledger, tmp_path, retired
):
    first = write_subset(tmp_path, [0, 1])
    assert run_import(first, data=data) == 0
    BlobStore(data / "blobs").remove([first.stem])
    if retired:
        ledger.do(commands.RetireShards(config="hex8_2p", shards=(first.stem,)))
        publish(node, ledger)
    assert run_import(write_subset(tmp_path, [1, 0]), data=data) == 2
    assert total_games(ledger) == 2


@pytest.mark.extended
def test_selfplay_run_id_depends_on_settings(node, data, ledger, tmp_path, monkeypatch):
    monkeypatch.setattr("ringrift.train.base.process.limit_cpu_usage", lambda threads: None)
    for name, games, simulations in (("a", 1, 2), ("b", 1, 8), ("c", 2, 2)):
        selfplay(out=tmp_path / name, games=games, parallel=1, simulations=simulations, seed=1)
    a, b, c = (read_shard(path)[0].run_id for path in sorted(tmp_path.glob("*/*.shard")))
    assert a == c != b
    assert run_import(tmp_path, data=data) == 0
    assert total_games(ledger) == 3


@pytest.mark.extended
def test_importing_a_data_directory_can_be_repeated(node, data, ledger, tmp_path):
    old = BlobStore(tmp_path / "blobs")
    for path in (SHARD, MODEL, OPTIMIZER):
        old.copy(path, path.stem)
    (tmp_path / "identity.json").write_text("{}")
    (tmp_path / "loop").symlink_to(tmp_path)
    assert [run_import(tmp_path, data=data) for _ in range(2)] == [0, 0]
    assert [request.source for request in node.actions] == [str(tmp_path.resolve())] * 2
    assert stored_hashes(data) == old.hashes()
    old.path(SHARD.stem).write_bytes(b"")
    assert run_import(tmp_path, data=data) == 2


def test_empty_directory_and_the_nodes_own_directory_are_errors(node, data, tmp_path):
    BlobStore(data / "blobs").copy(SHARD, SHARD.stem)
    assert (run_import(tmp_path, data=data), run_import(data, data=data), node.actions) == (
        2,
        2,
        [],
    )


def test_import_restores_a_registered_file_that_was_lost(node, data, ledger):
    assert run_import(SHARD, data=data) == 0
    BlobStore(data / "blobs").remove([SHARD.stem])
    assert run_import(SHARD, data=data) == 0
    assert (stored_hashes(data), total_games(ledger)) == ({SHARD.stem}, 8)


@pytest.fixture(scope="module")
def games() -> list[PlayedGame]:
    return list(play_games("hex8_2p", 10, seed=1))


@pytest.fixture
def replayed(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """The games that the import has replayed."""
    seen, convert = [], Converter.convert
    monkeypatch.setattr(Converter, "convert", lambda *call: seen.append(call[1]) or convert(*call))
    return seen


def import_json(*arguments: str | Path, data: Path) -> tuple[int, dict]:
    done = ringrift("import", *arguments, "--json", "--data", data)
    return done.returncode, msgspec.json.decode(done.stdout)["games"]


@pytest.mark.extended
def test_same_games_in_other_files_and_formats_are_imported_once(
    node, data, ledger, games, tmp_path, replayed
):
    broken = games[0]._replace(moves=games[0].moves[1:])
    write_database(tmp_path / "a", [*games[:6], broken])
    jsonl = write_jsonl(tmp_path / "b", games[4:])
    (tmp_path / "c").write_bytes(gzip.compress(jsonl.read_bytes()))
    (tmp_path / "notes.txt").write_text("unrelated")
    (tmp_path / "settings.json").write_text('{"unrelated": true}')
    code, first = import_json(tmp_path, data=data)
    assert (code, first["imported"], first["duplicate"]) == (0, 10, 8)
    assert first["rejected_by_reason"] == {"illegal_move": 1}

    replayed.clear()
    code, second = import_json(tmp_path, data=data)
    assert (code, second["imported"], second["duplicate"], second["rejected"]) == (0, 0, 18, 1)
    assert replayed == []

    (data / INDEX_NAME).unlink()
    assert run_import(jsonl, data=data) == 0
    assert (total_games(ledger), len(node.actions)) == (10, 1)


@pytest.mark.extended
def test_records_of_registered_selfplay_games_are_duplicates(node, data, tmp_path):
    moves = [*read_shard(SHARD)[1][0].moves]
    start = trace.new_start("hex8_2p", swap=False)
    record = trace.build_record(start, moves, seats=("a", "b"), seed=1, resigned=None)
    (tmp_path / "game.jsonl").write_bytes(msgspec.json.encode(record))
    code, counts = import_json(tmp_path / "game.jsonl", SHARD, data=data)
    assert (code, counts["imported"], counts["duplicate"]) == (0, 0, 1)


@pytest.mark.extended
def test_dry_run_needs_no_node_and_writes_nothing(data, games, tmp_path):
    path = write_jsonl(tmp_path / "games", [*games, games[0]])
    code, counts = import_json(path, SHARD, "--dry-run", data=data)
    assert (code, counts["imported"], counts["duplicate"]) == (0, 10, 1)
    assert not any(data.iterdir())


@pytest.mark.extended
@pytest.mark.parametrize("write", [write_jsonl, write_database])
def test_interrupted_import_resumes_at_the_next_game(
    node, data, ledger, games, tmp_path, replayed, monkeypatch, write
):
    path, convert = write(tmp_path / "games", games), Converter.convert

    def interrupt_fourth_game(*call):
        if len(replayed) == 3:
            signal.raise_signal(signal.SIGINT)
        return convert(*call)

    monkeypatch.setattr(Converter, "convert", interrupt_fourth_game)
    assert (run_import(path, data=data), total_games(ledger)) == (130, 4)
    code, counts = import_json(path, data=data)
    assert (code, counts["resumed"], total_games(ledger), len(replayed)) == (0, 4, 10, 10)


@pytest.mark.extended
def test_import_resumes_from_its_checkpoint_after_a_lost_reply(
    node, data, ledger, games, tmp_path, replayed, monkeypatch
):
    monkeypatch.setattr(import_games, "CHECKPOINT_INTERVAL_GAMES", 4)
    path, respond = write_jsonl(tmp_path / "games", games), node.respond

    def lose_second_reply(*request):
        reply = respond(*request)
        return (503, ErrorView(error="outcome unknown")) if len(node.actions) == 2 else reply

    node.respond = lose_second_reply
    code, counts = import_json(path, data=data)
    assert (code, counts["imported"], total_games(ledger)) == (1, 4, 8)
    replayed.clear()
    assert (run_import(path, data=data), total_games(ledger), len(replayed)) == (0, 10, 6)


def test_changed_file_is_read_again(node, data, ledger, games, tmp_path):
    for some in (games[5:], games):
        assert run_import(write_jsonl(tmp_path / "games", some), data=data) == 0
    assert total_games(ledger) == 10


@pytest.mark.extended
def test_games_are_imported_once_their_configuration_is_added(node, data, ledger, games, tmp_path):
    path = write_jsonl(tmp_path / "games", [*play_games("square8_3p", 2, seed=1), *games])
    code, counts = import_json(path, data=data)
    assert (code, counts["rejected_by_reason"]) == (2, {"config_not_in_cluster": 2})
    ledger.do(commands.SetConfigMode(config="square8_3p", mode="active", by="n"))
    publish(node, ledger)
    code, counts = import_json(path, data=data)
    assert (code, counts["imported_by_config"]) == (0, {"square8_3p": 2})


def test_lost_games_can_be_imported_again(node, data, ledger, games, tmp_path):
    path = write_jsonl(tmp_path / "games", games)
    assert run_import(path, data=data) == 0
    ledger.do(commands.ForgetShards(shards=tuple(ledger.state.shards.rows)))
    publish(node, ledger)
    assert (run_import(path, data=data), total_games(ledger)) == (0, 10)


@pytest.mark.extended
def test_earlier_import_on_another_node_is_downloaded_to_find_duplicates(
    node, data, ledger, games, tmp_path
):
    assert run_import(write_jsonl(tmp_path / "first", games[:5]), data=data) == 0
    (sha256,), store = stored_hashes(data), BlobStore(data / "blobs")
    content, path = store.path(sha256).read_bytes(), write_jsonl(tmp_path / "all", games)
    store.remove([sha256])
    (data / INDEX_NAME).unlink()
    node.raw[f"/files/{sha256}"] = (404, msgspec.json.encode(ErrorView(error="No replica")))
    assert (run_import(path, data=data), total_games(ledger)) == (1, 5)
    node.raw[f"/files/{sha256}"] = (200, content)
    assert (run_import(path, data=data), total_games(ledger)) == (0, 10)


@pytest.mark.extended
def test_archive_shards_of_a_data_directory_are_deduplicated_by_game(
    node, data, ledger, games, tmp_path
):
    assert run_import(write_jsonl(tmp_path / "first", games[:6]), data=data) == 0
    shutil.copytree(data / "blobs", tmp_path / "old" / "blobs")
    (tmp_path / "old" / "identity.json").write_text("{}")
    write_jsonl(tmp_path / "old" / "node.jsonl", games)
    ledger.do(commands.ForgetShards(shards=tuple(ledger.state.shards.rows)))
    publish(node, ledger)
    assert run_import(write_jsonl(tmp_path / "second", games[4:8]), data=data) == 0
    code, counts = import_json(tmp_path / "old", data=data)
    assert (code, counts["imported"], counts["duplicate"]) == (0, 4, 2)


def test_concurrent_import_is_refused(node, data, games, tmp_path):
    with closing(ImportIndex(data / INDEX_NAME)):
        assert run_import(write_jsonl(tmp_path / "games", games), data=data) == 1
    assert node.actions == []


def test_games_before_the_damage_in_a_file_are_imported(node, data, ledger, games, tmp_path):
    path = write_jsonl(tmp_path / "games", games)
    path.write_bytes(gzip.compress(path.read_bytes())[:-200])
    assert [run_import(path, data=data) for _ in range(2)] == [2, 2]
    assert 0 < total_games(ledger) < 10


def test_every_file_in_a_directory_is_accounted_for(data, games, tmp_path):
    lines = write_jsonl(tmp_path / "whole.jsonl", games[:3]).read_bytes()
    (tmp_path / "cut.jsonl").write_bytes(write_jsonl(data / "rest", games[3:6]).read_bytes()[90:])
    (tmp_path / "games.xz").write_bytes(lzma.compress(lines))
    with tarfile.open(tmp_path / "games.tar.gz", "w:gz") as archive:
        archive.add(tmp_path / "whole.jsonl")
    write_database(tmp_path / "games.db", games[6:])
    (tmp_path / "games.db-journal").touch()
    (tmp_path / "notes.txt").write_text("unrelated")
    done = ringrift("import", tmp_path, "--dry-run", "--json")
    result = msgspec.json.decode(done.stdout)
    assert (done.returncode, result["imported"], result["skipped"]) == (0, 3, 2)
    assert result["ignored"] == [str(tmp_path / "notes.txt")]
    assert (result["games"]["imported"], result["games"]["rejected"]) == (9, 1)


def test_label_that_an_earlier_import_used_is_pointed_out(node, data, games, tmp_path, capsys):
    for number, is_shared in enumerate((False, True)):
        (tmp_path / str(number)).mkdir()
        path = write_jsonl(tmp_path / str(number) / "games.jsonl", [games[number]])
        assert run_import(path, data=data) == 0
        assert ("--from" in capsys.readouterr().out) == is_shared


def test_import_waits_for_free_inodes(node, data, monkeypatch):
    blocks = (4096, 4096, 10**9, 10**9, 10**9)
    with monkeypatch.context() as patch:
        patch.setattr(os, "statvfs", lambda _: os.statvfs_result((*blocks, 9999, 3, 3, 0, 255)))
        assert run_import(SHARD, data=data) == 1
    assert (stored_hashes(data), node.actions) == (set(), [])
    assert run_import(SHARD, data=data) == 0


@pytest.mark.extended
@pytest.mark.parametrize(
    ("preset", "version", "declared"),
    [("tiny", 1, (UNSET, UNSET)), ("scout", 1, (True, UNSET)), ("scout", 2, (True, 2))],
)
def test_import_declares_the_features_that_older_nodes_cannot_load(
    node, data, tmp_path, preset, version, declared
):
    network = initial_network(Config("hex8", 2), 1, preset, lookahead_version=version)
    info = WeightsInfo(config="hex8_2p", architecture=network.architecture, parent=None, run_id="")
    assert run_import(save_weights(tmp_path, network, info).path, data=data) == 0
    (request,) = node.actions
    assert (request.outlook, request.lookahead_version) == declared
