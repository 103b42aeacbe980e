"""Without `--data`, commands and the Python client find the machine's node."""

import shutil
import socket
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from ringrift import AddressError, Client
from ringrift.settings.directory import Identity, make_directory, write_identity
from ringrift.settings.location.locate import Need, locate
from ringrift.settings.location.paths import NodePaths, PathError
from tests.support.cli import ringrift

LOCAL_NEEDS = [Need.NODE, Need.ACCESS, Need.CONNECTION]


@pytest.fixture
def home(monkeypatch):
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        monkeypatch.setenv("HOME", directory)
        yield Path(directory)


@pytest.fixture
def create(home):
    def create_node(name, *, running=False, root=".local/share"):
        paths = NodePaths(home / root / "ringrift" / name)
        make_directory(paths)
        write_identity(paths, Identity(name, "cd" * 16, 1))
        listener = stack.enter_context(socket.socket(socket.AF_UNIX))
        listener.bind(str(paths.socket))  # A crashed node also leaves its socket behind.
        if running:
            listener.listen()
        return paths.data

    with ExitStack() as stack:
        yield create_node


@pytest.mark.parametrize("need", LOCAL_NEEDS)
@pytest.mark.parametrize("profile", [None, "cpu", "own.toml"])
def test_only_node_is_selected_without_a_warning(create, need, profile):
    data = create("h100")
    assert locate(profile, None, pytest.fail, need) == data


@pytest.mark.parametrize("need", LOCAL_NEEDS)
def test_only_running_node_is_selected_and_the_others_are_named(create, need):
    stopped = create("cpu")
    running = create("h100", running=True)
    warnings = []
    assert locate(None, None, warnings.append, need) == running
    assert str(stopped) in warnings[0]


@pytest.mark.parametrize("running", [False, True])
def test_ambiguous_nodes_are_named(create, running):
    create("cpu", running=running)
    create("h100", running=running)
    with pytest.raises(PathError, match=r"cpu.*h100"):
        locate(None, None, pytest.fail, Need.CONNECTION)
    with pytest.raises(AddressError):
        Client()


def test_stopped_default_node_is_replaced_only_where_it_cannot_work(create):
    laptop = create("laptop")
    running = create("h100", running=True)
    assert [locate(None, None, print, need) for need in LOCAL_NEEDS] == [laptop, laptop, running]
    assert locate("laptop", None, pytest.fail, Need.CONNECTION) == laptop


def test_link_to_a_node_is_not_another_node(create):
    data = create("cpu")
    data.with_name("h100").symlink_to(data)
    assert locate(None, None, pytest.fail) == data


def test_node_is_found_without_the_variable_that_created_it(create, home, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(home / "xdg"))
    data = create("laptop", root="xdg")
    monkeypatch.delenv("XDG_DATA_HOME")
    assert locate(None, None, pytest.fail) == data

    shutil.rmtree(home / "xdg")
    monkeypatch.setattr("os.execv", lambda *_: None)
    assert str(data.parent) in ringrift("node", "--profile", "laptop").stderr


def test_node_under_the_variable_wins_and_its_namesake_is_named(create, home, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(home / "xdg"))
    data = create("laptop", root="xdg")
    other = create("laptop")
    warnings = []
    assert locate("laptop", None, warnings.append) == data
    assert str(other) in warnings[0]


def test_python_client_needs_no_address(create):
    data = create("h100", running=True)
    with Client() as client:
        assert client.address == data / "node.sock"
