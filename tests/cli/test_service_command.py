"""`ringrift service` against stand-ins. The integration tests use a real systemd."""

import json
import plistlib
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from ringrift.cli import service as service_command
from ringrift.deploy import service
from ringrift.deploy.agent.service import format_env_file
from ringrift.deploy.service_launchd import Launchd
from ringrift.deploy.service_spec import ServiceSpec
from ringrift.deploy.service_unit import read_data_directory
from ringrift.ops.service import check_startable
from tests.support.cli import CommandResult, ringrift
from tests.support.systemd import FakeSystemd

AWKWARD = "a b\"c'd%h$HOME\\e\nUser=x"


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        Path(directory, "identity.json").touch()
        yield Path(directory)


@pytest.fixture(autouse=True)
def systemd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeSystemd:
    monkeypatch.setattr(service_command, "find_node_processes", lambda _: ([], []))
    monkeypatch.setattr(service_command, "confirm_stop", lambda *_, **__: None)
    return FakeSystemd(tmp_path, monkeypatch)


def install(data: Path, *options: str | Path) -> CommandResult:
    return ringrift("service", "install", "--scope", "user", "--data", data, "--json", *options)


def test_second_install_changes_nothing(data: Path, systemd: FakeSystemd) -> None:
    first, second = (json.loads(install(data).stdout) for _ in range(2))
    assert (first["changed"], second["changed"], systemd.starts) == (True, False, 1)
    assert second["service"]["running"] and second["service"]["data"] == str(data)
    assert not second["service"]["survives_reboot"]
    assert "enable-linger" in second["service"]["obstacle"]["fix"]


def test_changed_definition_does_not_restart_the_node(data: Path, systemd: FakeSystemd) -> None:
    install(data)
    result = install(data, "--profile", "voter")
    assert json.loads(result.stdout)["restart_needed"] and systemd.starts == 1
    assert "systemctl --user restart ringrift.service" in result.stderr


def test_node_that_was_started_manually_keeps_running(
    data: Path, systemd: FakeSystemd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_command, "find_node_processes", lambda _: ([object()], []))
    result = install(data)
    assert (result.returncode, systemd.starts) == (0, 0) and systemd.enabled
    assert "ringrift stop" in result.stderr


def test_failed_start_shows_the_journal(data: Path, systemd: FakeSystemd) -> None:
    systemd.start_error = "port 8770 is in use"
    result = install(data)
    assert result.returncode == 1 and systemd.start_error in result.stderr
    assert ringrift("service", "status").returncode == 1


def test_uninstall_keeps_the_data_and_can_be_repeated(data: Path, systemd: FakeSystemd) -> None:
    install(data)
    assert ringrift("service", "status").returncode == 0
    results = [json.loads(ringrift("service", "uninstall", "--json").stdout) for _ in range(2)]
    assert [result["changed"] for result in results] == [True, False]
    assert (data / "identity.json").exists() and not systemd.running
    assert ringrift("service", "status").returncode == 1


def test_other_definitions_are_never_replaced(data: Path) -> None:
    unit = Path(json.loads(install(data).stdout)["service"]["path"])
    assert install(data / "other", "--no-start").returncode == 2
    assert install(data, "--name", "second").returncode == 2
    unit.write_text("[Service]\n")
    assert install(data).returncode == ringrift("service", "uninstall").returncode == 2
    assert unit.read_text() == "[Service]\n"


@pytest.mark.extended
@pytest.mark.parametrize(
    "options",
    [
        ("--name", "a b"),
        ("--name", "../x"),
        ("--account", "root"),
        ("--profile", "missing"),
        ("--executable", "/missing"),
        ("--env-file", "/missing"),
        ("--join-file", "/missing"),
        ("--join-file", "rr1.secret"),
        (),
    ],
)
def test_invalid_request_changes_nothing(
    data: Path, tmp_path: Path, options: tuple[str, ...]
) -> None:
    if not options or options[0] == "--join-file":
        (data / "identity.json").unlink()
    result = install(data, *options)
    assert result.returncode == 2 and "secret" not in result.stderr
    assert not list(tmp_path.iterdir())


def test_paths_stay_text_in_a_unit() -> None:
    unit = ringrift("service", "print", "--scope", "user", "--data", f"/{AWKWARD}").stdout
    assert r'''--data "/a b\"c'd%%h$$HOME\\e\x0aUser=x"''' in unit
    assert "\nUser=" not in unit
    assert read_data_directory(unit) == Path("/", AWKWARD)
    assert ringrift("service", "print", "--env-file", "/a\nUser=x").returncode == 2


def test_executable_link_is_not_resolved(tmp_path: Path) -> None:
    (tmp_path / "current").symlink_to("/usr")
    unit = ringrift("service", "print", "--executable", tmp_path / "current/ringrift").stdout
    assert f"ExecStart={tmp_path}/current/ringrift node --no-create " in unit


def test_paths_stay_text_in_a_property_list() -> None:
    options = ("--manager", "launchd", "--scope", "system", "--account", "<a&b>")
    text = ringrift("service", "print", *options, "--data", f"/{AWKWARD}").stdout
    definition = plistlib.loads(text.encode())
    assert definition["ProgramArguments"][-1] == f"/{AWKWARD}"
    assert definition["UserName"] == "<a&b>"
    assert ringrift("service", "print", *options, "--data", "/a\rb").returncode == 2


def test_launchd_loads_a_service_once(data: Path, tmp_path: Path) -> None:
    loaded: list[str] = []

    def launchctl(command: Sequence[str]) -> subprocess.CompletedProcess[str]:
        if command[1] == "bootstrap":
            loaded.append(command[-1])
        elif command[1] == "bootout":
            loaded.pop()
        code = 113 if command[1] == "print" and not loaded else 0
        return subprocess.CompletedProcess(command, code, "\tstate = running\n\tpid = 77\n", "")

    manager = Launchd("user", launchctl)
    manager.directory = tmp_path
    spec = ServiceSpec("ringrift", "user", ("/opt/ringrift",), "ada", data)
    first, second = (service.install(manager, spec, start=True) for _ in range(2))
    assert (first.changed, second.changed, second.service.pid) == (True, False, 77)
    assert loaded == [str(tmp_path / "ringrift.plist")]
    service.uninstall(manager, "ringrift")
    assert not loaded and not list(tmp_path.iterdir())


def test_service_command_line_never_creates_a_cluster(data: Path) -> None:
    result = ringrift("node", "--no-create", "--profile", "voter", "--data", data / "empty")
    assert result.returncode == 1 and not (data / "empty").exists()


@pytest.mark.parametrize(
    ("content", "code"),
    [
        (format_env_file({"KEY": AWKWARD, "PEM": 'a"\nexport b=c'}), 0),
        ("export KEY=hunter2\n", 2),
        ("RINGRIFT_JOIN_TOKN=hunter2\n", 2),
        ("RINGRIFT_PIPELINE_WINDOW_START_SAMPLES=250.000\n", 2),
    ],
)
def test_print_and_install_check_the_env_file(data: Path, content: str, code: int) -> None:
    (data / "env").write_text(content)
    printed = ringrift("service", "print", "--data", data, "--env-file", data / "env")
    for result in (printed, install(data, "--env-file", data / "env")):
        assert result.returncode == code and "hunter2" not in result.stderr


def test_variables_without_effect_are_named(data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (data / "env").write_text("RINGRIFT_COLOR=hunter2\nRINGRIFT_WORKER_SLOTS=2\n")
    monkeypatch.setenv("RINGRIFT_WORKER_SLOTS", "many")
    monkeypatch.setenv("RINGRIFT_BACKUP_TO", "/mnt/backup")
    result = install(data, "--env-file", data / "env", "--profile", "cpu")
    assert result.returncode == 0 and "hunter2" not in result.stderr
    assert "Ignoring unknown variable RINGRIFT_COLOR" in result.stderr
    assert "does not inherit RINGRIFT_BACKUP_TO." in result.stderr


@pytest.mark.parametrize(("manager", "warns"), [("launchd", True), ("systemd", False)])
def test_launch_agent_warns_about_local_network_privacy(
    manager: str, warns: bool, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "detect_manager", lambda: manager)
    warnings: list[str] = []
    check_startable(ServiceSpec("ringrift", "user", ("/bin/sh",), "ada", data), warnings.append)
    assert any("local network" in warning for warning in warnings) == warns


def test_move_server_runs_beside_the_node(
    data: Path, systemd: FakeSystemd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(service_command, "confirm_stop", None)  # It has no quorum to protect.
    command = ("serve", "champion", "builtin", "--port", "8001", "--data", str(data))
    result = ringrift("service", "install", "--scope", "user", "--json", "--", *command)
    installed = json.loads(result.stdout)["service"]
    assert (installed["name"], installed["running"]) == ("ringrift-serve", True)
    unit = Path(installed["path"]).read_text()
    assert f"ringrift {' '.join(command)}\n" in unit and "WatchdogSec" not in unit
    assert install(data).returncode == 0
    removed = ringrift("service", "uninstall", "--name", "ringrift-serve")
    assert removed.stdout == "Removed the service ringrift-serve.\n"


def test_launchd_recognizes_the_definition_of_a_move_server(tmp_path: Path) -> None:
    spec = ServiceSpec("moves", "user", ("/bin/ringrift",), "me", tmp_path, task=("serve",))
    assert Launchd("user").read_data_directory(Launchd("user").render(spec)) == tmp_path


@pytest.mark.extended
@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        ("-- node", "-- serve builtin"),
        ("-- serve --prot 1", "--prot"),
        ("-- serve --host 0.0.0.0", "requires a token"),
        ("-- serve model.safetensors", "relative path model.safetensors"),
        ("-- serve --token-file token", "relative path token"),
        ("--port-offset 100 -- serve", "after `serve`"),
    ],
)
def test_move_server_that_could_not_start_is_refused(
    arguments: str, named: str, systemd: FakeSystemd
) -> None:
    result = ringrift("service", "install", "--scope", "user", *arguments.split())
    assert (result.returncode, systemd.starts) == (2, 0)
    assert named in result.stderr
