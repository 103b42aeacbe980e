"""Test CLI commands against a fake node."""

import os
import pty
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from ringrift.cli.commands import COMMAND_GROUPS, COMMANDS
from ringrift.cli.main import build_parser
from ringrift.client import node_socket_path
from ringrift.ops.enrollment import resolve_node_name
from ringrift.wire.actions import (
    CancelWork,
    RestartNode,
    RevokeMember,
    SetChampion,
    SetConfigMode,
    SetNodeMode,
    ShareSettings,
)
from ringrift.wire.details import WorkListView
from ringrift.wire.views import EventView, FilesAtRiskView, StatusView
from tests.support import dashboard
from tests.support.cli import ringrift
from tests.support.fake_node import FakeNode, fake_node
from tests.support.processes import open_process

TIMEOUT_S = 240.0


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:  # tmp_path may exceed 107 bytes
        yield Path(folder)


@pytest.fixture
def node(data: Path) -> Iterator[FakeNode]:
    with fake_node(node_socket_path(data)) as server:
        yield server


def build_command(*arguments: str | Path) -> list[str]:
    run = "from ringrift.cli.main import main; main()"
    return [sys.executable, "-c", run, *map(str, arguments)]


@pytest.mark.parametrize("arguments", [(), ("--help",), ("-h",)])
def test_help_lists_commands_by_group(arguments: tuple[str, ...]) -> None:
    done = ringrift(*arguments)
    assert (done.returncode, done.stderr) == (0, "")
    lines = [" ".join(line.split()) for line in done.stdout.splitlines()]
    for title, commands in COMMAND_GROUPS.items():
        start = lines.index(f"{title}:") + 1
        assert lines[start : start + len(commands)] == [f"{c.name} {c.summary}" for c in commands]
    assert max(map(len, done.stdout.splitlines())) <= 88


def test_parser_accepts_every_listed_command() -> None:
    known = set(build_parser()) - {"--help", "-h", "--version"}
    assert known == {entry.name for entry in COMMANDS}


@pytest.mark.extended
def test_every_command_and_option_has_help() -> None:
    pending = [build_parser()]
    while pending:
        app = pending.pop()
        assert app.help and "-----" not in app.help, app.name
        pending += [app[name] for name in app if not name.startswith("-")]
        if app.default_command is not None:
            for argument in app.assemble_argument_collection():
                assert argument.names == ("*",) or argument.parameter.help, (
                    app.name,
                    argument.names,
                )


@pytest.mark.extended
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("nonsense",), "Unknown command 'nonsense'"),
        (("status", "--jsno"), "--jsno"),
        (("work", "add"), "requires an argument"),
        (("pause", "hex9_2p"), "'hex9_2p'"),
        (("promote", "hex8_2p", "best"), "Invalid model 'best'"),
        (("config", "set", "pipeline.batchsize=3"), "did you mean pipeline.batch_size?"),
        (("config", "set", "pipeline.batch_size=0"), "pipeline.batch_size: Expected int >= 1"),
        (("games", "drop", "--config", "hex8_2p"), "--import"),
        (("games", "drop", "--run", "xyz"), "Invalid run ID"),
        (("token", "create", "--role", "voter", "--reusable"), "--role node"),
        (("token", "revoke", "x"), "Invalid token ID"),
        (("config", "unset"), "at least one"),
        (("work", "cancel", "zero"), "zero"),
        (
            ("work", "add", "hex8_2p", "--openings", "20"),
            "--openings requires --kind evaluation",
        ),
        (("circuits", "reset", "anvil", "--all"), "not both"),
        (
            ("circuits", "reset", "--only", "trainig"),
            "Available: backup, evaluation, populator, selfplay",
        ),
        (("work", "cancel", "0"), "Invalid work item ID"),
        (("drain", "--deadline", "soon"), "Invalid --deadline 'soon'"),
        (("events", "--limit", "5000"), "Must be <= 1000"),
        (("tui", "--screen", "moon"), "moon"),
        (("tui", "--screenshot", "/nonexistent/x.svg"), "/nonexistent does not exist"),
        (("tui", "--screenshot", "x.svg", "--size", "8"), "Invalid --size '8'"),
        (("tui",), "needs a terminal"),
        (("up", "--profile", "desktop"), "profile 'desktop'"),
        (("up", "--port-offset", "-1"), "Must be >= 0"),
        (("status", "--url", ""), "''"),
        (("status", "--url", "http://127.0.0.1:x"), "http://127.0.0.1:x"),
    ],
)
def test_invalid_arguments_exit_2_with_a_short_error(
    node: FakeNode, data: Path, arguments: tuple[str, ...], expected: str
) -> None:
    extra = () if arguments[0] == "nonsense" else ("--data", str(data))
    done = ringrift(*arguments, *extra)
    assert done.returncode == 2, done.stdout + done.stderr
    assert expected in " ".join(done.stderr.replace("│", " ").split())
    assert "Traceback" not in done.stderr
    assert len(done.stderr.splitlines()) <= 5
    assert node.actions == []


@pytest.mark.extended
@pytest.mark.parametrize(
    "subcommand",
    [("status",), ("events",), ("drain",), ("pause", "hex8_2p"), ("import", "a.shard")],
)
def test_missing_node_error_suggests_starting_one(data: Path, subcommand: tuple[str, ...]) -> None:
    done = subprocess.run(
        build_command(*subcommand, "--data", data),
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 1
    (message,) = done.stderr.splitlines()
    assert f"{data}/node.sock" in message and "`ringrift up`" in message


@pytest.mark.extended
@pytest.mark.parametrize("subcommand", ["status", "node", "up", "doctor"])
def test_empty_data_option_is_rejected(tmp_path: Path, subcommand: str) -> None:
    done = subprocess.run(
        build_command(subcommand, "--data", ""),
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 2
    assert "path is empty" in done.stderr and "Traceback" not in done.stderr
    assert list(tmp_path.iterdir()) == []


def test_http_status_determines_the_exit_code(data: Path, node: FakeNode) -> None:
    for status, code in ((404, 2), (400, 2), (409, 1), (503, 1)):
        node.raw["/actions"] = (status, b'{"error": "There is no work item 7."}')
        done = ringrift("work", "retry", "7", "--data", data)
        assert (done.returncode, done.stderr) == (code, "There is no work item 7.\n")


def test_non_utf8_data_path_is_rejected() -> None:
    done = ringrift("status", "--data", "J\udcfcrgen")
    assert done.returncode == 2
    assert "not valid UTF-8" in done.stderr and "Traceback" not in done.stderr


def test_overlong_data_path_is_rejected(tmp_path: Path) -> None:
    done = ringrift("status", "--data", tmp_path / ("x" * 120))
    assert done.returncode == 2
    assert "--data" in done.stderr and "Traceback" not in done.stderr


def test_status_prints_text_or_json(node: FakeNode, data: Path) -> None:
    page = ringrift("status", "--data", data).stdout
    assert "leader anvil" in page and "40/64 games" in page and "failing loop: history" in page
    assert "watchdog" not in page
    node.raw["/work"] = 200, msgspec.json.encode(WorkListView(at=0.0, items=dashboard.STATUS.work))
    assert "watchdog" in ringrift("status", "--all", "--data", data).stdout
    assert max(map(len, page.splitlines())) <= 100
    as_json = ringrift("status", "--json", "--data", data).stdout
    assert msgspec.json.decode(as_json, type=StatusView) == dashboard.STATUS


RUN_SEVERAL_COMMANDS = """
import sys
from ringrift.cli.main import main
for line in ("status", "events", "tui --once --screen models"):
    sys.argv = ["ringrift", *line.split(), "--data", sys.argv[-1]]
    try:
        main()
    except SystemExit as end:
        assert not end.code, end
"""


@pytest.mark.extended
@pytest.mark.parametrize("encoding", ["latin-1", "ascii", "cp1252"])
def test_output_works_with_non_utf8_encodings(
    node: FakeNode, data: Path, encoding: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONIOENCODING", encoding)
    argv = [sys.executable, "-c", RUN_SEVERAL_COMMANDS, str(data)]
    done = subprocess.run(argv, capture_output=True, timeout=TIMEOUT_S, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
    output = done.stdout.decode(encoding)
    assert "?" not in output
    assert "leader anvil" in output and "new_games_available" in output


@pytest.mark.extended
def test_closed_standard_streams_are_tolerated(node: FakeNode, data: Path) -> None:
    for closed in ("<&-", ">&-", "<&- >&- 2>&-"):
        argv = ["sh", "-c", f'exec "$@" {closed}', "sh", *build_command("status", "--data", data)]
        done = subprocess.run(argv, capture_output=True, timeout=TIMEOUT_S, check=False)
        assert (done.returncode, done.stderr) == (0, b"")


def test_events_print_as_text_or_json(node: FakeNode, data: Path) -> None:
    lines = ringrift("events", "--limit", "2", "--data", data).stdout.splitlines()
    assert [line.split("  ")[1] for line in lines] == ["new_games_available", "work_failed"]
    found = ringrift("events", "--json", "--match", "promoted", "--data", data).stdout
    event = msgspec.json.decode(found, type=EventView)
    assert event.name == "MODEL_PROMOTED"


@pytest.mark.extended
def test_events_follow_runs_until_interrupted(node: FakeNode, data: Path) -> None:
    with open_process(
        build_command("events", "--follow", "--json", "--limit", "1", "--data", data),
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        first = msgspec.json.decode(process.stdout.readline(), type=EventView)
        assert first.seq == dashboard.EVENTS[-1].seq
        assert process.poll() is None
        process.send_signal(signal.SIGINT)
        assert process.stdout.read() == ""
        assert process.wait(TIMEOUT_S) == 130


@pytest.mark.extended
@pytest.mark.parametrize(
    ("arguments", "request_"),
    [
        (("drain", "--detach"), SetNodeMode(node="n-6f3a", mode="draining")),
        (
            ("drain", "--deadline", "5m", "--detach"),
            SetNodeMode(node="n-6f3a", mode="draining", deadline_s=300),
        ),
        (("undrain", "anvil"), SetNodeMode(node="n-6f3a", mode="active")),
        (("restart", "n-6f3a"), RestartNode(node="n-6f3a")),
        (("pause", "hex8_2p"), SetConfigMode(config="hex8_2p", mode="paused")),
        (("promote", "hex8_2p", "AB12"), SetChampion(config="hex8_2p", model="ab12")),
        (("rollback", "HEX8_2P"), SetChampion(config="hex8_2p")),
        (
            ("config", "set", "pipeline.batch_size=128", "Pipeline.Configs=hex8_2p,hex8_3p"),
            ShareSettings(
                values=(
                    ("pipeline.batch_size", "128"),
                    ("pipeline.configs", '["hex8_2p","hex8_3p"]'),
                )
            ),
        ),
        (
            ("config", "undo", "pipeline.batch_size"),
            ShareSettings(values=(("pipeline.batch_size", "32"),)),
        ),
        (("resume", "hex8_2p"), SetConfigMode(config="hex8_2p", mode="active")),
        (("work", "cancel", "61"), CancelWork(item=61)),
    ],
)
def test_command_submits_its_action_and_prints_the_result(
    node: FakeNode, data: Path, arguments: tuple[str, ...], request_: object
) -> None:
    done = ringrift(*arguments, "--data", data)
    assert done.returncode == 0, done.stderr
    assert done.stdout.endswith(" (log #1874)\n")
    assert node.actions == [request_]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("options", "typed", "submitted"),
    [
        ((), "bellows\n", 1),
        ((), "n-22c4\n", 1),
        ((), "y\n", 0),
        ((), "\x04", 0),
        (("--confirm", "bellows"), "", 1),
        (("--confirm", "anvil"), "", 0),
    ],
)
def test_interactive_revoke_requires_the_member_name(
    node: FakeNode, data: Path, options: tuple[str, ...], typed: str, submitted: int
) -> None:
    node.status = dashboard.CLUSTER
    keyboard, terminal = pty.openpty()
    os.write(keyboard, typed.encode())
    done = subprocess.run(
        build_command("operator", "revoke", "n-22c4", *options, "--data", data),
        stdin=terminal,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    os.close(terminal)
    os.close(keyboard)
    assert done.returncode == (0 if submitted else 2), done.stderr
    assert node.actions == [RevokeMember(member="n-22c4")] * submitted
    assert ("Nothing was changed" in done.stderr) is not bool(submitted)


def test_revoke_does_not_prompt_without_a_terminal(node: FakeNode, data: Path) -> None:
    done = ringrift("operator", "revoke", "n-22c4", "--data", data)
    assert done.returncode == 0, done.stderr
    assert node.actions == [RevokeMember(member="n-22c4")]


@pytest.mark.parametrize(
    ("changes", "options", "is_revoked"),
    [
        ({}, (), False),
        ({}, ("--confirm", "n-22c4"), False),
        ({}, ("--force",), True),
        ({"alive": False}, (), True),
        ({"quarantined": True}, (), True),
    ],
)
def test_revoke_keeps_files_that_a_drain_could_save(node, data, changes, options, is_revoked):
    files = FilesAtRiskView(1, ("shard 12",), None)
    nodes = [
        msgspec.structs.replace(it, files_at_risk=files, **changes) if it.id == "n-22c4" else it
        for it in dashboard.CLUSTER.nodes
    ]
    node.status = msgspec.structs.replace(dashboard.CLUSTER, nodes=tuple(nodes))
    done = ringrift("operator", "revoke", "n-22c4", *options, "--data", data)
    assert done.returncode == (0 if is_revoked else 1), done.stderr
    assert bool(node.actions) is is_revoked
    assert is_revoked or "shard 12" in done.stderr


def test_config_show_lists_settings_and_import_applies_a_profile(
    node: FakeNode, data: Path, tmp_path: Path
) -> None:
    shown = ringrift("config", "show", "--data", data).stdout.splitlines()
    assert shown == [
        "pipeline.batch_size  64  (anvil changed it from 32)",
        'pipeline.configs     ["hex8_2p"]',
    ]
    profile = tmp_path / "gpus.toml"
    profile.write_text("[pipeline]\nbatch_size = 256\n[worker]\nslots = 3\n")
    assert ringrift("config", "import", profile, "--data", data).returncode == 0
    # Settings that the profile omits are unchanged.
    assert node.actions == [ShareSettings(values=(("pipeline.batch_size", "256"),))]
    profile.write_text("[worker]\nslots = 3\n")
    refused = ringrift("config", "import", profile, "--data", data)
    assert refused.returncode == 2 and "no cluster settings" in refused.stderr


def test_config_history_shows_values_and_authors(node: FakeNode, data: Path) -> None:
    shown = ringrift("config", "history", "Pipeline.batch_size", "--data", data).stdout
    newest, first = (line.split() for line in shown.splitlines()[1:])
    assert newest[2:] == ["#1700", "pipeline.batch_size", "64", "anvil"]
    assert first[2:4] == ["#1200", "pipeline.batch_size"]
    as_text = ringrift("config", "history", "--json", "--data", data).stdout
    history = msgspec.json.decode(as_text)
    assert [change["value"] for change in history["pipeline.batch_size"]] == ["64", "32"]
    assert history["pipeline.configs"] == []


def test_drain_waits_until_finished_or_cancelled(node: FakeNode, data: Path) -> None:
    view = node.status.nodes[0]
    for mode, code, expected in (("drained", 0, "is drained"), ("active", 1, "cancelled")):
        shown = msgspec.structs.replace(view, mode=mode)
        node.status = msgspec.structs.replace(node.status, nodes=(shown,), applied_index=1874)
        done = ringrift("drain", "--data", data)
        assert done.returncode == code
        assert expected in done.stdout + done.stderr


@pytest.mark.extended
def test_drain_ignores_status_cached_before_the_request(node: FakeNode, data: Path) -> None:
    view = node.status.nodes[0]
    assert (view.mode, node.status.applied_index) == ("active", 1873)
    shown = msgspec.structs.replace(view, mode="drained")
    later = msgspec.structs.replace(node.status, nodes=(shown,), applied_index=1874)
    timer = threading.Timer(2.0, lambda: setattr(node, "status", later))
    timer.start()
    done = ringrift("drain", "--data", data)
    timer.join()
    assert "is drained" in done.stdout, done.stderr


def test_non_ascii_host_name_is_sanitized(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "gethostname", lambda: "ünit.lan")
    assert resolve_node_name("laptop", None) == "unit"


@pytest.mark.parametrize("name", ["hammer", "-nit-788712"])  # An old ID of the host "ünit".
def test_unknown_node_error_lists_available_nodes(node: FakeNode, data: Path, name: str) -> None:
    done = ringrift("drain", name, "--data", data)
    assert done.returncode == 2
    assert done.stderr == f"Unknown node {name!r}. Available nodes: anvil.\n"
    assert node.actions == []


def test_ambiguous_node_name_error_lists_ids(node: FakeNode, data: Path) -> None:
    node.status = dashboard.CLUSTER
    done = ringrift("drain", "anvil", "--data", data)
    assert done.returncode == 2
    assert done.stderr == "Several nodes are named 'anvil'. Specify an ID: n-6f3a, n-b7d2.\n"
    assert node.actions == []


@pytest.mark.extended
def test_dashboard_renders_text_and_screenshots(node: FakeNode, data: Path, monkeypatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    for name in ("COLORTERM", "NO_COLOR"):
        monkeypatch.delenv(name, raising=False)
    frame = ringrift("tui", "--once", "--screen", "models", "--data", data).stdout
    assert "★ champion" in frame and "1674 ±74" in frame
    node.status = dashboard.CLUSTER
    frame = ringrift("tui", "--once", "--screen", "members", "--data", data).stdout
    assert "tolerates" in frame and "anvil-b7d2" in frame
    screenshot = data / "screen.svg"
    done = ringrift("tui", "--screenshot", screenshot, "--size", "80x24", "--data", data)
    assert done.returncode == 0, done.stderr
    assert "hex8_2p" in screenshot.read_text(encoding="utf-8")
    assert "#c3ccd9" in screenshot.read_text(encoding="utf-8")  # Not among the 16 ANSI colors.


@pytest.mark.extended
def test_up_attaches_to_a_running_node_and_leaves_it_running(node: FakeNode, data: Path) -> None:
    with open_process(
        build_command("up", "--data", data),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        assert "keeps running" in process.stdout.readline()
        assert "training hex8_2p" in process.stdout.readline()
        process.send_signal(signal.SIGTERM)
        rest, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 0, errors
    assert errors == "" and "Stopping" not in rest


@pytest.mark.extended
def test_up_prints_plain_text_on_a_dumb_terminal(node: FakeNode, data: Path) -> None:
    keyboard, terminal = pty.openpty()
    environment = os.environ | {"TERM": "dumb"}
    command = build_command("up", "--data", data)
    with open_process(command, stdin=terminal, stdout=terminal, env=environment) as process:
        os.close(terminal)
        with os.fdopen(keyboard, "rb") as screen:
            output = screen.readline() + screen.readline()
            process.terminate()
            assert process.wait(TIMEOUT_S) == 0
    assert b"training hex8_2p" in output and b"\x1b" not in output


@pytest.mark.extended
def test_up_exits_cleanly_on_a_closed_pipe(node: FakeNode, data: Path) -> None:
    with open_process(
        build_command("up", "--data", data),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None and process.stderr is not None
        process.stdout.readline()
        process.stdout.close()
        deadline = time.monotonic() + TIMEOUT_S
        while process.poll() is None and time.monotonic() < deadline:
            time.sleep(0.05)
        assert process.stderr.read() == ""
    assert process.returncode == 0


@pytest.mark.extended
def test_buffered_output_exits_cleanly_on_a_closed_pipe(monkeypatch) -> None:
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "wb") as closed:
        command = build_command("doctor", "--list", "python")
        done = subprocess.run(command, stdout=closed, stderr=subprocess.PIPE, check=False)
    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.extended
@pytest.mark.skipif(sys.platform != "linux", reason="it writes to /dev/full")
def test_buffered_output_to_a_full_disk_fails_without_a_traceback(monkeypatch) -> None:
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    with Path("/dev/full").open("wb") as full:
        command = build_command("doctor", "--list", "python")
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, check=False)
    assert done.returncode != 0
    assert b"No space" in done.stderr and b"Traceback" not in done.stderr


@pytest.mark.extended
def test_init_repeats_the_profile_in_its_next_steps(
    data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(data))
    monkeypatch.delenv("XDG_DATA_HOME", raising=False)
    output = ringrift("init", "--profile", "voter", "--root", data / "root.pem")
    assert (output.returncode, output.stderr) == (0, "")
    for command in ("node", "tui", "token create"):
        assert f"`ringrift {command} --profile voter`" in output.stdout
    [made] = (data / ".local/share/ringrift").iterdir()
    assert made.name == "voter"
