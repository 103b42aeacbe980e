"""`ringrift import`: what reaches the node, and that nothing else stays half done."""

import dataclasses
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from cluster_support import Ledger
from fake_node import FakeNode, fake_node
from msgspec.structs import asdict, replace

from ringrift.cli.imports import import_files
from ringrift.cli.selfplay import selfplay
from ringrift.client import node_socket_path
from ringrift.node.api.actions import build_command
from ringrift.node.data.blobs import BlobStore
from ringrift.node.state import commands, formats
from ringrift.node.state.results import Refused
from ringrift.node.state.shards import ShardFacts
from ringrift.train.data.shards import read_shard, write_shard
from ringrift.wire.actions import ImportGames, ImportNetwork
from ringrift.wire.views import ErrorView

LEARN = Path(__file__).parents[1] / "released" / "learn"
SHARD = sorted((LEARN / "shards").glob("*.shard"))[0]
(NETWORK,), (OPTIMISER,) = LEARN.glob("models/244e50a0*"), LEARN.glob("models/4484e8bd*")


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:  # tmp_path may exceed 107 bytes
        yield Path(folder)


@pytest.fixture
def ledger() -> Ledger:
    return Ledger.bootstrap(formats.SAFE_OPERATIONS)


def publish(node: FakeNode, ledger: Ledger) -> None:
    chunks = ledger.state.snapshot("0" * 32)
    node.raw["/snapshot"] = (200, b"".join(len(c).to_bytes(4, "big") + c for c in chunks))


@pytest.fixture
def node(data: Path, ledger: Ledger) -> Iterator[FakeNode]:
    """A fake node that applies imports to a real cluster state."""
    with fake_node(node_socket_path(data)) as server:
        record = server.respond

        def answer(method: str, target: str, body: bytes):
            reply = record(method, target, body)
            request, more = server.actions[-1], {"bytes": 1}
            if isinstance(request, ImportGames):
                more = {"shard": ShardFacts(**asdict(request.shard), bytes=1)}
            result = ledger.do(build_command(request, ledger.state, "n", **more))
            publish(server, ledger)
            return (409, ErrorView(error=str(result))) if isinstance(result, Refused) else reply

        server.respond = answer
        publish(server, ledger)
        yield server


def code_of(*files: Path, data: Path, source: str | None = None) -> int:
    try:
        import_files(*files, data=data, source=source)
    except SystemExit as end:
        assert isinstance(end.code, int)
        return end.code
    return 0


def stored(data: Path) -> set[str]:
    return BlobStore(data / "blobs").hashes()


def test_files_lie_in_the_nodes_store_when_it_is_asked_to_take_them(
    node: FakeNode, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arriving = BlobStore(data / "blobs").new_incoming_path("0" * 64)
    arriving.write_bytes(b"on its way to the node")
    assert code_of(NETWORK, SHARD, OPTIMISER, data=data, source=" gpu-3,\nlast winter ") == 0
    network, games = node.actions
    assert isinstance(games, ImportGames) and isinstance(network, ImportNetwork)
    assert (games.shard.sha256, games.shard.games) == (SHARD.stem, 8)
    assert games.source == network.source == "gpu-3, last winter"
    assert (network.model, network.state) == (NETWORK.stem, OPTIMISER.stem)
    assert (network.config, network.parent) == ("hex8_2p", None)
    assert arriving.exists() and SHARD.exists()
    assert stored(data) == {SHARD.stem, NETWORK.stem, OPTIMISER.stem}
    said = capsys.readouterr()
    assert said.out.endswith("3 of 3 files are imported.\n") and said.err == ""


def test_without_words_of_its_origin_a_file_keeps_its_name(node: FakeNode, data: Path) -> None:
    assert code_of(SHARD, data=data) == 0
    assert isinstance(node.actions[0], ImportGames) and node.actions[0].source == SHARD.name


def test_the_others_go_in_when_some_are_of_no_use(
    node: FakeNode, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    missing, same = data / "missing.shard", data / "same.shard"
    shutil.copy(SHARD, same)
    assert code_of(missing, OPTIMISER, SHARD, same, data=data) == 2
    said = capsys.readouterr()
    assert said.out.endswith("1 of 4 files are imported.\n")
    first, second, third = said.err.splitlines()
    assert first.startswith(f"{missing} cannot be read")
    assert second == f"{same} is the same as {SHARD}."
    assert str(OPTIMISER) in third and NETWORK.stem[:12] in third
    assert len(node.actions) == 1


@pytest.mark.parametrize(("status", "code"), [(409, 2), (503, 1)])
def test_what_the_node_refuses_does_not_stay_in_its_store(
    node: FakeNode, data: Path, capsys: pytest.CaptureFixture[str], status: int, code: int
) -> None:
    node.raw["/actions"] = (status, msgspec.json.encode(ErrorView(error="It is so")))
    assert code_of(SHARD, data=data) == code
    assert capsys.readouterr().err == f"{SHARD}: It is so.\n"
    assert stored(data) == (set() if status == 409 else {SHARD.stem})  # may be decided after all
    BlobStore(data / "blobs").copy(SHARD, SHARD.stem)
    code_of(SHARD, data=data)
    assert stored(data) == {SHARD.stem}, "it was there before"


def test_a_node_that_was_not_started_since_an_upgrade_is_to_be(
    node: FakeNode, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    node.raw["/actions"] = (400, msgspec.json.encode(ErrorView(error="the body is no action")))
    assert code_of(SHARD, data=data) == 2
    assert "ringrift restart --data" in capsys.readouterr().err


def test_a_file_that_is_damaged_in_the_store_comes_anew(node: FakeNode, data: Path) -> None:
    store = BlobStore(data / "blobs")
    store.copy(SHARD, SHARD.stem)
    store.path(SHARD.stem).write_bytes(b"RRSHARD\n")
    assert code_of(SHARD, data=data) == 0
    assert store.verify(SHARD.stem).stat().st_size == SHARD.stat().st_size


def test_a_disk_that_would_be_too_full_takes_nothing(
    node: FakeNode,
    data: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("RINGRIFT_NODE_DISK_FLOOR_BYTES", str(2**53))
    assert code_of(SHARD, data=data) == 1
    assert "GB free" in capsys.readouterr().err
    assert (stored(data), node.actions) == (set(), [])


def test_nothing_is_begun_without_a_file_or_with_an_origin_that_says_nothing(data: Path) -> None:
    assert code_of(data=data) == 2
    assert code_of(SHARD, data=data, source=" ") == 2
    assert not (data / "blobs").exists()


def total_games(ledger: Ledger) -> int:
    return ledger.state.shards.totals_for("hex8_2p").games


def shard_of(folder: Path, picks: list[int], first: int = 0, **settings: int) -> Path:
    """Write some games of SHARD under its run ID, as another run with the same seed would."""
    header, games = read_shard(SHARD)
    chosen = [dataclasses.replace(games[pick], number=n) for n, pick in enumerate(picks, first)]
    header = replace(header, first_game=first, games=len(picks), **settings)
    return write_shard(folder, header, chosen).path


@pytest.mark.parametrize("together", [True, False])
def test_runs_with_one_id_add_each_distinct_game_once(node, data, ledger, tmp_path, together):
    shards = [
        shard_of(tmp_path, [0, 1]),
        shard_of(tmp_path, [2, 3], full_simulations=99),
        shard_of(tmp_path, [4, 1, 0]),
        shard_of(tmp_path, [5]),
        shard_of(tmp_path, [0, 6], first=10),
    ]
    for files in [shards] if together else [[shard] for shard in shards]:
        assert code_of(*files, data=data) == 0
    assert total_games(ledger) == 7
    assert [code_of(shard, data=data) for shard in shards] == [2] * len(shards)
    assert total_games(ledger) == 7
    assert stored(data) == set(ledger.state.shards.rows)


def test_colliding_run_gets_one_new_id_that_is_printed(node, data, tmp_path, capsys):
    others = [shard_of(tmp_path, [n + 1], first=n, full_simulations=99) for n in range(2)]
    assert code_of(shard_of(tmp_path, [0]), data=data) == 0
    assert code_of(*others, data=data, source="attic") == 0
    original, second, third = (request.shard.run_id for request in node.asked)
    assert original != second == third
    output = capsys.readouterr().out
    assert second in output and "attic" in output


@pytest.mark.parametrize("retired", [True, False])
def test_games_that_cannot_be_compared_are_rejected(node, data, ledger, tmp_path, retired):
    first = shard_of(tmp_path, [0, 1])
    assert code_of(first, data=data) == 0
    BlobStore(data / "blobs").remove([first.stem])
    if retired:
        ledger.do(commands.RetireShards(config="hex8_2p", shards=(first.stem,)))
        publish(node, ledger)
    assert code_of(shard_of(tmp_path, [1, 0]), data=data) == 2
    assert total_games(ledger) == 2


def test_selfplay_run_id_depends_on_settings(node, data, ledger, tmp_path, monkeypatch):
    monkeypatch.setattr("ringrift.train.job.give_way", lambda threads: None)
    for name, games, simulations in (("a", 1, 2), ("b", 1, 8), ("c", 2, 2)):
        selfplay(out=tmp_path / name, games=games, parallel=1, simulations=simulations, seed=1)
    a, b, c = (read_shard(path)[0].run_id for path in sorted(tmp_path.glob("*/*.shard")))
    assert a == c != b
    assert code_of(tmp_path, data=data) == 0
    assert total_games(ledger) == 3


def test_importing_a_data_directory_can_be_repeated(node, data, ledger, tmp_path):
    old = BlobStore(tmp_path / "blobs")
    for path in (SHARD, NETWORK, OPTIMISER):
        old.copy(path, path.stem)
    (tmp_path / "identity.json").write_text("{}")
    (tmp_path / "loop").symlink_to(tmp_path)
    assert [code_of(tmp_path, data=data) for _ in range(2)] == [0, 0]
    assert [request.source for request in node.asked] == [str(tmp_path.resolve())] * 2
    assert stored(data) == old.hashes()
    old.path(SHARD.stem).write_bytes(b"")
    assert code_of(tmp_path, data=data) == 2


def test_empty_directory_and_the_nodes_own_directory_are_errors(node, data, tmp_path):
    BlobStore(data / "blobs").copy(SHARD, SHARD.stem)
    assert (code_of(tmp_path, data=data), code_of(data, data=data), node.asked) == (2, 2, [])


def test_import_restores_a_registered_file_that_was_lost(node, data, ledger):
    assert code_of(SHARD, data=data) == 0
    BlobStore(data / "blobs").remove([SHARD.stem])
    assert code_of(SHARD, data=data) == 0
    assert (stored(data), total_games(ledger)) == ({SHARD.stem}, 8)
