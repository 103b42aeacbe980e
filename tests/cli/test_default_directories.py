"""New data directories follow `XDG_DATA_HOME`, and existing ones are still found."""

from pathlib import Path

import pytest

from ringrift.settings.directory import make_directory
from ringrift.settings.location.locate import locate, locate_run
from ringrift.settings.location.paths import NodePaths
from tests.support.cli import ringrift


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "xdg"))


def test_new_directory_follows_the_variable(tmp_path):
    (tmp_path / ".local/share/ringrift/cpu").mkdir(parents=True)
    assert locate("laptop", None, print) == tmp_path / "xdg/ringrift/laptop"


@pytest.mark.parametrize("value", ["", "relative"])
def test_unusable_variable_is_ignored(value, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", value)
    assert locate("laptop", None, print) == tmp_path / ".local/share/ringrift/laptop"


def test_existing_directory_is_preferred(tmp_path):
    existing = tmp_path / ".local/share/ringrift/laptop"
    existing.mkdir(parents=True)
    assert locate("laptop", None, print) == existing


@pytest.mark.parametrize("root", [".local/share", "xdg"])
def test_membership_of_another_profile_is_found(root, tmp_path):
    member = tmp_path / root / "ringrift/voter"
    member.mkdir(parents=True)
    (member / "seeds.json").touch()
    assert locate("laptop", None, print) == member


def test_service_names_the_directory_because_it_lacks_the_variable(tmp_path):
    unit = ringrift("service", "print", "--scope", "user").stdout
    assert str(tmp_path / "xdg/ringrift/laptop") in unit


def test_run_is_found_without_the_variable(tmp_path, monkeypatch):
    run = locate_run("hex8_2p", None, print)
    assert run == tmp_path / "xdg/ringrift/learn/hex8_2p"
    make_directory(NodePaths(run))
    monkeypatch.delenv("XDG_DATA_HOME")
    assert locate_run("hex8_2p", None, print) == run


def test_hidden_run_is_named(tmp_path):
    hidden, run = (tmp_path / it / "ringrift/learn/hex8_2p" for it in (".local/share", "xdg"))
    hidden.mkdir(parents=True)
    run.mkdir(parents=True)
    warnings = []
    assert locate_run("hex8_2p", None, warnings.append) == run
    assert f"--out {hidden}" in warnings[0]
