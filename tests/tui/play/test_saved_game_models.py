"""A saved game finds its model files from any working directory."""

import shutil
from pathlib import Path

import pytest

from ringrift import builtin
from ringrift.engine import trace
from ringrift.registry.registry import ModelRegistry
from ringrift.tui.play.session import Session
from ringrift.tui.play.startup import create_session


def open_session(seats: str | None = None, saved: Path | None = None) -> Session:
    loaded = None if saved is None else trace.load(saved)
    directory = Path() if saved is None else saved.parent
    return create_session(loaded, None, False, seats, 1, 1, ModelRegistry(list), directory)


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "project/games").mkdir(parents=True)
    shutil.copy(builtin.get_model_path("hex8_2p"), tmp_path / "project/own.safetensors")
    monkeypatch.chdir(tmp_path / "project")


@pytest.mark.parametrize("prefix", ["", "hex8_2p:"])
def test_game_is_resumed_after_its_directory_has_moved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, prefix: str
) -> None:
    open_session(f"human,{prefix}own.safetensors").run_command("s games/a.jsonl")
    monkeypatch.chdir(tmp_path)
    moved = Path("project").rename("moved, renamed")
    session = open_session(saved=moved / "games/a.jsonl")
    assert session.seats[1] == f"{prefix}./{moved}/own.safetensors"
    session.run_command(f"s {moved}/b.jsonl")
    assert trace.load(moved / "b.jsonl").seats == f"human,{prefix}./own.safetensors"


def test_path_saved_as_typed_by_an_earlier_release_still_works() -> None:
    seats = ("human", "./own.safetensors")
    start = trace.new_start("hex8_2p", False)
    saved = Path("games/old.jsonl")
    trace.save_record(saved, trace.build_record(start, [], seats=seats, seed=1, resigned=None))
    assert open_session(saved=saved).seats == seats
