"""A command never leaves its own account's files in another account's node."""

import os
import pwd
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from ringrift.settings.directory import Identity, lock_data_directory, write_identity
from ringrift.settings.location import accounts
from ringrift.settings.location.locate import Need, locate_usable
from ringrift.settings.location.paths import NodePaths, PathError
from tests.support.cli import ringrift

WRITERS = ["init", "join", "node", "up", "import x", "operator authority --root x", "restore x"]


@pytest.fixture
def home(monkeypatch, tmp_path) -> Iterator[Path]:
    """The home of the account `op`, which has run sudo. The test's own files count as `op`'s."""
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        home = Path(directory, "op")
        home.mkdir()
        entry = SimpleNamespace(pw_name="op", pw_dir=str(home), pw_uid=os.getuid())
        monkeypatch.setattr(pwd, "getpwnam", lambda _: entry)
        monkeypatch.setattr(os, "geteuid", lambda: 0)
        monkeypatch.setattr(os, "execv", lambda *_: pytest.fail("a node was started"))
        monkeypatch.setattr(
            accounts,
            "_find_other_owner",
            lambda path, _: "op" if home in (path, *path.parents) else None,
        )
        monkeypatch.setenv("SUDO_USER", "op")
        monkeypatch.setenv("HOME", str(Path(directory, "root")))
        monkeypatch.chdir(tmp_path)
        Path("x").touch()
        yield home


def make_node(home: Path) -> Path:
    data = home / ".local/share/ringrift/cpu"
    write_identity(NodePaths(data), Identity("alone", "cd" * 16, 1))
    return data


@pytest.mark.parametrize("has_data_option", [False, True])
@pytest.mark.parametrize("command", WRITERS)
def test_command_names_the_owner_and_changes_nothing(home, command, has_data_option):
    data = make_node(home)
    before = sorted(home.parent.rglob("*"))
    done = ringrift(*command.split(), *(["--data", data] if has_data_option else []))
    assert done.returncode == 2 and "account op" in done.stderr
    assert sorted(home.parent.rglob("*")) == before


def test_sudo_that_keeps_home_creates_nothing_there(home, monkeypatch):
    monkeypatch.setenv("HOME", str(home))
    assert ringrift("init").returncode == 2
    assert not list(home.iterdir())


def test_lock_is_refused_to_another_account(home):
    with pytest.raises(PathError), lock_data_directory(NodePaths(make_node(home))):
        pass


def test_another_account_may_use_the_socket_but_not_renew_the_credentials(home):
    data = make_node(home)
    assert locate_usable(None, data, print, Need.CONNECTION) == data
    with pytest.raises(PathError):
        locate_usable(None, data, print, Need.CREDENTIALS)


def test_root_keeps_its_own_node(home):
    make_node(home)
    own = make_node(Path.home())
    assert locate_usable(None, None, print) == own


def test_service_is_still_installed_for_the_owner(home):
    assert str(make_node(home)) in ringrift("service", "print", "--scope", "system").stdout


def test_file_system_with_one_owner_for_all_files_is_accepted(tmp_path, monkeypatch):
    data = make_node(tmp_path)
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    accounts.require_owner(data)
    new_file = SimpleNamespace(st_uid=os.getuid() + 1)
    monkeypatch.setattr(accounts, "os", SimpleNamespace(**vars(os) | {"fstat": lambda _: new_file}))
    with pytest.raises(PathError):
        accounts.require_owner(data)


def test_run_of_the_owner_is_not_duplicated(home):
    (home / ".local/share/ringrift/learn/hex8_2p").mkdir(parents=True)
    done = ringrift("learn", "--config", "hex8_2p")
    assert done.returncode == 2 and "account op" in done.stderr
