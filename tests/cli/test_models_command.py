"""`ringrift models`, `games list` and `games export`, and model references in other commands."""

import json
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest
from cyclopts import App

from ringrift.cli.main import build_parser, exit_on_error
from ringrift.ops.exports.output_file import create_output_file
from ringrift.train.base.model_export import inspect_model_file
from ringrift.train.base.process import limit_cpu_usage
from ringrift.train.data.shards import read_shard
from ringrift.train.training.validation import load_validated_model
from tests.support.cli import CommandResult, ringrift
from tests.support.ports import free_offset
from tests.support.registry import CHAMPION, GAMES, LATEST, blob_path, serving_node, stopped_node
from tests.support.replacing import ObjectPatcher


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, instead: ObjectPatcher) -> Iterator[Path]:
    monkeypatch.chdir(tmp_path)
    instead(limit_cpu_usage, lambda threads, niceness=0: None)
    with stopped_node() as directory:
        yield directory


def run(command: str, data: Path, code: int = 0) -> CommandResult:
    done = ringrift(*command.split(), "--data", data)
    assert done.returncode == code, done.stderr
    return done


def run_json(command: str, data: Path) -> dict:
    return json.loads(run(f"{command} --json", data).stdout)


@pytest.mark.extended
def test_models_are_listed_and_shown(data: Path) -> None:
    assert [model["generation"] for model in run_json("models list", data)] == [1, 2, 3]
    assert [line.split()[1] for line in run("models list", data).stdout.splitlines()[1:]] == [
        *"321"
    ]
    assert run_json("models list --config hex8_3p", data) == []
    assert [it["generation"] for it in run_json("models show latest", data)["lineage"]] == [2, 1]
    assert "random-1" in run("models show", data).stdout


def test_curve_is_exported_as_json_and_csv(data: Path) -> None:
    points = run_json("models list --curve", data)
    header, *rows = run("models list --curve", data).stdout.splitlines()
    assert header.split(",") == list(points[0]) and len(rows) == len(points)
    assert points[0]["sha256"] == CHAMPION and points[0]["low"] < points[0]["elo"]
    assert run("models list --curve --config hex8_3p", data).stdout.splitlines() == [header]
    run("models list --curve --config chess", data, 2)


def test_export_has_metadata_and_replaces_a_file_only_with_force(data: Path) -> None:
    path = Path(run_json("models export", data)["path"])
    assert path.name == "hex8_2p-gen1.safetensors"
    shown = run_json(f"models show {path}", Path("no-node"))
    assert (shown["sha256"], shown["generation"], shown["rating"]["games"]) == (CHAMPION, 1, 80)
    run(f"models export latest {path}", data, 2)
    assert inspect_model_file(path).sha256 == CHAMPION
    run(f"models export latest {path} --force", data)
    assert inspect_model_file(path).sha256 == LATEST


def test_corrupt_download_leaves_the_previous_file(data: Path) -> None:
    blob_path(CHAMPION, data).unlink()
    Path("out").write_text("previous")
    with serving_node(data) as node:
        node.raw[f"/files/{CHAMPION}"] = 200, blob_path(LATEST).read_bytes()
        run("models export --out out --force", data, 1)
    assert [path.read_text() for path in Path().iterdir()] == ["previous"]


def test_terminated_export_leaves_no_file(tmp_path: Path) -> None:
    with (
        pytest.raises(SystemExit),
        exit_on_error(),
        create_output_file(tmp_path / "out", force=False),
    ):
        signal.raise_signal(signal.SIGTERM)
    assert not list(tmp_path.iterdir())


def test_file_created_during_an_export_is_not_replaced(tmp_path: Path) -> None:
    with (
        pytest.raises(SystemExit),
        exit_on_error(),
        create_output_file(tmp_path / "out", force=False),
    ):
        (tmp_path / "out").write_text("other")
    assert [path.read_text() for path in tmp_path.iterdir()] == ["other"]


@pytest.mark.extended
@pytest.mark.parametrize(
    "command",
    [
        "models show best",
        "models show hex8_3p:champion",
        "models export 9",
        "models export champion absent/out",
        "models export champion /dev/null --force",
        "games list --config hex9",
        "games list --newest 0",
        "games export out.csv",
        "games export out.npz --config hex8_3p",
    ],
)
def test_invalid_request_exits_2_and_writes_nothing(command: str, data: Path) -> None:
    run(command, data, 2)
    assert not list(Path().iterdir())


@pytest.mark.extended
def test_games_are_filtered(data: Path) -> None:
    assert run_json("games list", data)["games"] == GAMES
    assert run_json("games list --model champion", data)["games"] == 17
    newest = run_json("games list --newest 9", data)
    assert (newest["games"], len(newest["shards"])) == (9, 2)
    assert "gen3" in run("games list", data).stdout


@pytest.mark.extended
def test_exported_records_are_the_newest_games_and_pass_verification(data: Path) -> None:
    (shard,) = run_json("games list --newest 2", data)["shards"]
    newest = read_shard(blob_path(shard["sha256"]))[1][::-1][:2]
    run("games export out.jsonl --newest 2", data)
    records = [json.loads(line) for line in Path("out.jsonl").read_text().splitlines()]
    assert [tuple(step["m"] for step in it["steps"]) for it in records] == [g.moves for g in newest]
    assert [it["result"]["winner"] for it in records] == [game.winner + 1 for game in newest]
    run("games export out.jsonl.gz --newest 1", data)
    assert ringrift("engine", "verify", "out.jsonl.gz").returncode == 0
    assert ringrift("play", "--load", "out.jsonl.gz", "--moves").returncode == 0


@pytest.mark.extended
def test_unavailable_shard_fails_the_export_unless_it_is_skipped(data: Path) -> None:
    blob_path(run_json("games list", data)["shards"][0]["sha256"], data).unlink()
    assert "--skip-missing" in run("games export out.npz --newest 9", data, 1).stderr
    assert not list(Path().iterdir())
    result = run_json("games export out.npz --newest 9 --skip-missing", data)
    assert (result["games"], result["skipped"]) == (1, 8)
    with np.load("out.npz", allow_pickle=False) as arrays:
        assert len(arrays["winner"]) == 1
    assert list(Path().iterdir()) == [Path("out.npz")]


REFERENCES = ["champion", "hex8_2p:1", CHAMPION[:6], "exported.safetensors"]
ACTIONS = {
    ("promote", "MODEL"): "promote hex8_2p {}",
    ("work add", "--model"): "work add hex8_2p --kind evaluation --model {}",
    ("work add", "--against"): "work add hex8_2p --kind evaluation --against {}",
    ("games drop", "--model"): "games drop --model {}",
    ("games undrop", "--model"): "games undrop --model {}",
}
QUERIES = {
    ("models show", "MODEL"): "models show {}",
    ("models export", "MODEL"): "models export {} out --force",
    ("games list", "--model"): "games list --model {}",
    ("games export", "--model"): "games export out.npz --force --newest 1 --model {}",
}
LOADERS = {
    ("selfplay", "--model"): "selfplay --games 1 --out games --model {}",
    ("match", "--model"): "match --against random-1 --model {}",
    ("match", "--against"): "match --model latest --against {}",
    ("match", "--judge"): "match --model latest --against random-1 --judge {}",
    ("serve", "MODELS"): f"serve {{}} --port {8770 + free_offset()}",
    ("play", "--seats"): "play --seats human,{}",
}


def list_model_parameters(app: App, path: tuple[str, ...] = ()) -> Iterator[tuple[str, str]]:
    if app.default_command is not None:
        for argument in app.assemble_argument_collection():
            name = argument.names[0]
            if name.lower().lstrip("-") in ("model", "models", "against", "judge", "seats"):
                yield " ".join(path), name
    for name in app:
        if not name.startswith("-"):
            yield from list_model_parameters(app[name], (*path, name))


@pytest.mark.extended
def test_every_model_parameter_is_covered_below() -> None:
    assert set(list_model_parameters(build_parser())) == {*ACTIONS, *QUERIES, *LOADERS}


@pytest.mark.extended
@pytest.mark.parametrize("command", ACTIONS.values())
def test_actions_accept_every_kind_of_reference(command: str, data: Path) -> None:
    run("models export champion exported.safetensors", data)
    with serving_node(data) as node:
        for reference in REFERENCES:
            run(command.format(reference), data)
            action = node.actions.pop()
            assert (action.model or action.opponent) in (CHAMPION, CHAMPION[:6])


@pytest.mark.extended
def test_round_robin_pairs_the_latest_champions(data: Path) -> None:
    command = "work add hex8_2p --kind evaluation --round-robin"
    with serving_node(data) as node:
        assert "has 1" in run(f"{command} 2", data, code=2).stderr
        run(f"{command} 2 --against random-1", data, code=2)
        view = json.loads(node.raw["/models"][1])
        for model in view["models"]:
            model["verdict"] = {"decision": "promoted", "against": None, "checks": []}
        node.raw["/models"] = 200, json.dumps(view).encode()
        assert len(run_json(f"{command} 3", data)) == 3
    first, second, third = (model["sha256"] for model in view["models"])
    pairs = [(action.model, action.opponent) for action in node.actions]
    assert pairs == [(third, second), (third, first), (second, first)]


@pytest.mark.extended
@pytest.mark.parametrize("command", QUERIES.values())
def test_queries_accept_every_kind_of_reference(command: str, data: Path) -> None:
    run("models export champion exported.safetensors", data)
    outputs = [run(f"{command.format(it)} --json", data).stdout for it in REFERENCES]
    assert len(set(outputs)) == 1 or all(CHAMPION in output for output in outputs)


class ChampionLoaded(BaseException):
    """Ends a command as soon as it loads the champion."""


@pytest.mark.extended
@pytest.mark.parametrize("command", LOADERS.values(), ids=[" ".join(key) for key in LOADERS])
def test_loaders_accept_every_kind_of_reference(
    command: str, data: Path, instead: ObjectPatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    def load(path: Path, config: object, sha256: str) -> None:
        if inspect_model_file(path).sha256 == sha256 == CHAMPION:
            raise ChampionLoaded

    def read_for_workers(path: Path, sha256: str) -> None:
        load(path, None, sha256)
        pytest.fail(f"serve loaded {path}")

    run("models export champion exported.safetensors", data)
    instead(load_validated_model, load)
    monkeypatch.setattr("ringrift.serve.run.read_artifact", read_for_workers)
    for reference in REFERENCES:
        with pytest.RaisesGroup(ChampionLoaded, allow_unwrapped=True):
            run(command.format(reference), data)


@pytest.mark.extended
def test_selfplay_with_an_export_plays_the_same_games_as_the_original(data: Path) -> None:
    run("models export champion exported.safetensors", data)
    shutil.copy(blob_path(CHAMPION), "latest")  # An existing file keeps its meaning.
    games = []
    for name in ("exported.safetensors", "latest"):
        options = f"--games 1 --parallel 1 --simulations 2 --seed 1 --out {name}.games"
        assert run_json(f"selfplay --model {name} {options}", data)["source"] == CHAMPION
        (game,) = read_shard(next(Path(f"{name}.games").glob("*.shard")))[1]
        games.append((game.moves, [row.raw_value.tolist() for row in game.rows]))
    assert games[0] == games[1]
