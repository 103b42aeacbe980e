"""The command line as a stranger meets it, against a fake node."""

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

import dashboard
import msgspec
import pytest
from fake_node import FakeNode, fake_node
from in_process import ringrift

from ringrift.cli.join import resolve_node_name
from ringrift.cli.main import COMMANDS, build_parser
from ringrift.client import node_socket_path
from ringrift.wire.actions import (
    CancelWork,
    RestartNode,
    RevokeMember,
    SetChampion,
    SetConfigMode,
    SetNodeMode,
    ShareSettings,
)
from ringrift.wire.views import EventView, SettingsView, SettingView, StatusView

LIMIT_S = 240.0


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:  # tmp_path may exceed 107 bytes
        yield Path(folder)


@pytest.fixture
def node(data: Path) -> Iterator[FakeNode]:
    with fake_node(node_socket_path(data)) as server:
        yield server


def command(*arguments: str | Path) -> list[str]:
    run = "from ringrift.cli.main import main; main()"
    return [sys.executable, "-c", run, *map(str, arguments)]


@pytest.mark.parametrize("arguments", [(), ("--help",), ("-h",)])
def test_help_names_every_verb_with_its_line(arguments: tuple[str, ...]) -> None:
    done = ringrift(*arguments)
    assert (done.returncode, done.stderr) == (0, "")
    lines = [" ".join(line.split()) for line in done.stdout.splitlines()]
    assert all(f"{verb} {about.splitlines()[0]}" in lines for verb, _, about in COMMANDS)
    assert max(map(len, done.stdout.splitlines())) <= 88


def test_the_parser_knows_the_verbs_that_the_page_lists() -> None:
    known = set(build_parser()) - {"--help", "-h", "--version"}
    assert known == {verb for verb, _, _ in COMMANDS}


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("nonsense",), 'Unknown command "nonsense"'),
        (("status", "--jsno"), "--jsno"),
        (("pause",), "requires an argument"),
        (("pause", "hex9_2p"), "config 'hex9_2p' is unknown"),
        (("promote", "hex8_2p", "best"), "Invalid model hash 'best'"),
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
            "--openings is only for --kind evaluation",
        ),
        (("circuits", "reset", "anvil", "--all"), "not both"),
        (("circuits", "reset", "--only", "trainig"), "there are evaluation, populator, selfplay"),
        (("work", "cancel", "0"), "Invalid work item ID"),
        (("drain", "--deadline", "soon"), "give a number and s, m, h or d"),
        (("events", "--limit", "5000"), "Must be <= 1000"),
        (("tui", "--screen", "moon"), "moon"),
        (("tui", "--screenshot", "/nonexistent/x.svg"), "no folder /nonexistent"),
        (("tui", "--screenshot", "x.svg", "--size", "8"), "--size is '8'"),
        (("tui",), "needs a terminal"),
        (("up", "--profile", "desktop"), "no profile 'desktop'"),
        (("up", "--port-offset", "-1"), "Must be >= 0"),
        (("status", "--url", ""), "'' is no address"),
        (("status", "--url", "http://127.0.0.1:x"), "is no address: give a path, http://"),
    ],
)
def test_a_wrong_request_gets_one_sentence(
    node: FakeNode, data: Path, arguments: tuple[str, ...], words: str
) -> None:
    extra = () if arguments[0] == "nonsense" else ("--data", str(data))
    done = ringrift(*arguments, *extra)
    assert done.returncode == 2, done.stdout + done.stderr
    assert words in " ".join(done.stderr.replace("│", " ").split())
    assert "Traceback" not in done.stderr
    assert len(done.stderr.splitlines()) <= 5
    assert node.actions == []


@pytest.mark.parametrize(
    "verb", [("status",), ("events",), ("drain",), ("pause", "hex8_2p"), ("import", "a.shard")]
)
def test_no_node_is_one_sentence_with_the_command(data: Path, verb: tuple[str, ...]) -> None:
    # A process of its own: httpcore leaves the socket to the garbage collector.
    done = subprocess.run(
        command(*verb, "--data", data),
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    assert done.returncode == 1
    assert done.stderr == (f"No node answers at {data}/node.sock; start one with `ringrift up`.\n")


@pytest.mark.parametrize("verb", ["status", "node", "up", "doctor"])
def test_an_empty_data_directory_is_not_the_working_directory(tmp_path: Path, verb: str) -> None:
    done = subprocess.run(
        command(verb, "--data", ""),
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    assert done.returncode == 2
    assert "it is empty" in done.stderr and "Traceback" not in done.stderr
    assert list(tmp_path.iterdir()) == []


def test_what_a_node_finds_wrong_is_a_wrong_request(data: Path, node: FakeNode) -> None:
    for status, code in ((404, 2), (400, 2), (409, 1), (503, 1)):
        node.raw["/actions"] = (status, b'{"error": "There is no work item 7."}')
        done = ringrift("work", "retry", "7", "--data", data)
        assert (done.returncode, done.stderr) == (code, "There is no work item 7.\n")


def test_a_data_directory_whose_name_is_no_text_is_refused() -> None:
    done = ringrift("status", "--data", "J\udcfcrgen")
    assert done.returncode == 2
    assert "no text in UTF-8; rename it" in done.stderr and "Traceback" not in done.stderr


def test_a_data_directory_that_is_too_long_is_refused(tmp_path: Path) -> None:
    done = ringrift("status", "--data", tmp_path / ("x" * 120))
    assert done.returncode == 2
    assert "--data" in done.stderr and "Traceback" not in done.stderr


def test_status_is_a_page_or_json(node: FakeNode, data: Path) -> None:
    page = ringrift("status", "--data", data).stdout
    assert "laptop/anvil" in page and "40/64 games" in page and "▲ unhealthy" in page
    assert max(map(len, page.splitlines())) <= 100
    as_json = ringrift("status", "--json", "--data", data).stdout
    assert msgspec.json.decode(as_json, type=StatusView) == dashboard.STATUS


SEVERAL = """
import sys
from ringrift.cli.main import main
for words in ("status", "events", "tui --once --screen models"):
    sys.argv = ["ringrift", *words.split(), "--data", sys.argv[-1]]
    try:
        main()
    except SystemExit as end:
        assert not end.code, end
"""


@pytest.mark.parametrize("encoding", ["latin-1", "ascii", "cp1252"])
def test_a_shell_of_any_encoding_can_read_what_is_said(
    node: FakeNode, data: Path, encoding: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONIOENCODING", encoding)
    words = [sys.executable, "-c", SEVERAL, str(data)]
    done = subprocess.run(words, capture_output=True, timeout=LIMIT_S, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
    said = done.stdout.decode(encoding)
    assert "?" not in said
    assert "laptop/anvil" in said and "new_games_available" in said


def test_closed_streams_are_no_failure(node: FakeNode, data: Path) -> None:
    for closed in ("<&-", ">&-", "<&- >&- 2>&-"):
        words = ["sh", "-c", f'exec "$@" {closed}', "sh", *command("status", "--data", data)]
        done = subprocess.run(words, capture_output=True, timeout=LIMIT_S, check=False)
        assert (done.returncode, done.stderr) == (0, b"")


def test_events_are_lines_or_json(node: FakeNode, data: Path) -> None:
    lines = ringrift("events", "--limit", "2", "--data", data).stdout.splitlines()
    assert [line.split()[1] for line in lines] == ["new_games_available", "work_failed"]
    found = ringrift("events", "--json", "--match", "promoted", "--data", data).stdout
    event = msgspec.json.decode(found, type=EventView)
    assert event.name == "MODEL_PROMOTED"


def test_following_goes_on_until_interrupted(node: FakeNode, data: Path) -> None:
    with subprocess.Popen(
        command("events", "--follow", "--json", "--limit", "1", "--data", data),
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        first = msgspec.json.decode(process.stdout.readline(), type=EventView)
        assert first.seq == dashboard.EVENTS[-1].seq
        assert process.poll() is None
        process.send_signal(signal.SIGINT)
        assert process.stdout.read() == ""
        assert process.wait(LIMIT_S) == 130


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
def test_steering_says_what_was_decided(
    node: FakeNode, data: Path, arguments: tuple[str, ...], request_: object
) -> None:
    done = ringrift(*arguments, "--data", data)
    assert done.returncode == 0, done.stderr
    assert done.stdout == "done as asked (log #1874)\n"
    assert node.actions == [request_]


@pytest.mark.parametrize(
    ("given", "typed", "asked"),
    [
        ((), "bellows\n", 1),
        ((), "n-22c4\n", 1),
        ((), "y\n", 0),
        ((), "\x04", 0),
        (("--confirm", "bellows"), "", 1),
        (("--confirm", "anvil"), "", 0),
    ],
)
def test_a_person_turns_nobody_away_without_the_name(
    node: FakeNode, data: Path, given: tuple[str, ...], typed: str, asked: int
) -> None:
    node.status = dashboard.CLUSTER
    person, terminal = pty.openpty()
    os.write(person, typed.encode())
    done = subprocess.run(
        command("operator", "revoke", "n-22c4", *given, "--data", data),
        stdin=terminal,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    os.close(terminal)
    os.close(person)
    assert done.returncode == (0 if asked else 2), done.stderr
    assert node.actions == [RevokeMember(member="n-22c4")] * asked
    assert ("Nothing was changed" in done.stderr) is not bool(asked)


def test_a_script_turns_members_away_unasked(node: FakeNode, data: Path) -> None:
    done = ringrift("operator", "revoke", "n-22c4", "--data", data)
    assert done.returncode == 0, done.stderr
    assert node.actions == [RevokeMember(member="n-22c4")]


def test_the_settings_of_the_cluster_are_shown_and_imported(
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
    # What the profile does not mention stays as it is.
    assert node.actions == [ShareSettings(values=(("pipeline.batch_size", "256"),))]
    profile.write_text("[worker]\nslots = 3\n")
    refused = ringrift("config", "import", profile, "--data", data)
    assert refused.returncode == 2 and "sets nothing in [pipeline]" in refused.stderr


def test_the_history_of_settings_says_who_gave_which_value(node: FakeNode, data: Path) -> None:
    shown = ringrift("config", "history", "Pipeline.batch_size", "--data", data).stdout
    newest, first = (line.split() for line in shown.splitlines()[1:])
    assert newest[2:] == ["#1700", "pipeline.batch_size", "64", "anvil"]
    assert first[2:4] == ["#1200", "pipeline.batch_size"]
    told = ringrift("config", "history", "--json", "--data", data).stdout
    history = msgspec.json.decode(told)
    assert [change["value"] for change in history["pipeline.batch_size"]] == ["64", "32"]
    assert history["pipeline.configs"] == []
    older = SettingView(name="pipeline.configs", value="[]", by=None, before=None)
    node.raw["/settings"] = 200, msgspec.json.encode(SettingsView(settings=(older,)))
    refused = ringrift("config", "history", "--data", data)
    assert refused.returncode == 1 and "earlier release" in refused.stderr


def test_a_drain_is_waited_for(node: FakeNode, data: Path) -> None:
    view = node.status.nodes[0]
    for mode, code, words in (("drained", 0, "is drained"), ("active", 1, "not to be drained")):
        shown = msgspec.structs.replace(view, mode=mode)
        node.status = msgspec.structs.replace(node.status, nodes=(shown,), applied_index=1874)
        done = ringrift("drain", "--data", data)
        assert done.returncode == code
        assert words in done.stdout + done.stderr


def test_a_picture_from_before_the_drain_says_nothing_of_it(node: FakeNode, data: Path) -> None:
    view = node.status.nodes[0]
    assert (view.mode, node.status.applied_index) == ("active", 1873)
    shown = msgspec.structs.replace(view, mode="drained")
    later = msgspec.structs.replace(node.status, nodes=(shown,), applied_index=1874)
    timer = threading.Timer(2.0, lambda: setattr(node, "status", later))
    timer.start()
    done = ringrift("drain", "--data", data)
    timer.join()
    assert "is drained" in done.stdout, done.stderr


def test_a_machine_of_any_name_gets_one_that_can_be_typed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "gethostname", lambda: "ünit.lan")
    assert resolve_node_name("laptop", None) == "unit"


@pytest.mark.parametrize("name", ["hammer", "-nit-788712"])  # a host "ünit" once gave such an id
def test_an_unknown_node_is_refused_with_the_known_ones(
    node: FakeNode, data: Path, name: str
) -> None:
    done = ringrift("drain", name, "--data", data)
    assert done.returncode == 2
    assert done.stderr == f"There is no node {name!r}; known are anvil.\n"
    assert node.actions == []


def test_a_name_that_several_nodes_have_is_refused_with_their_ids(
    node: FakeNode, data: Path
) -> None:
    node.status = dashboard.CLUSTER
    done = ringrift("drain", "anvil", "--data", data)
    assert done.returncode == 2
    assert done.stderr == "Several nodes are named 'anvil'; give an id: n-6f3a, n-b7d2.\n"
    assert node.actions == []


def test_the_dashboard_as_text_and_as_a_picture(node: FakeNode, data: Path) -> None:
    frame = ringrift("tui", "--once", "--screen", "models", "--data", data).stdout
    assert "★ champion" in frame and "1674 ±38" in frame
    node.status = dashboard.CLUSTER
    frame = ringrift("tui", "--once", "--screen", "members", "--data", data).stdout
    assert "tolerates" in frame and "anvil-b7d2" in frame
    picture = data / "screen.svg"
    done = ringrift("tui", "--screenshot", picture, "--size", "80x24", "--data", data)
    assert done.returncode == 0, done.stderr
    assert "selfplay" in picture.read_text(encoding="utf-8")


def test_up_attaches_to_a_running_node_and_leaves_it_running(node: FakeNode, data: Path) -> None:
    with subprocess.Popen(
        command("up", "--data", data), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        assert "it is left running" in process.stdout.readline()
        assert "trains hex8_2p" in process.stdout.readline()
        process.send_signal(signal.SIGTERM)
        rest, errors = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 0, errors
    assert errors == "" and "Stopping" not in rest


def test_a_reader_that_leaves_is_no_failure(node: FakeNode, data: Path) -> None:
    with subprocess.Popen(
        command("up", "--data", data), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None and process.stderr is not None
        process.stdout.readline()
        process.stdout.close()
        deadline = time.monotonic() + LIMIT_S
        while process.poll() is None and time.monotonic() < deadline:
            time.sleep(0.05)
        assert process.stderr.read() == ""
    assert process.returncode == 0


def test_what_comes_next_is_said_of_the_same_node(
    data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(data))
    monkeypatch.delenv("XDG_DATA_HOME", raising=False)
    said = ringrift("init", "--profile", "voter", "--root", data / "root.pem")
    assert (said.returncode, said.stderr) == (0, "")
    here = "--profile voter"
    assert (
        f"Next: ringrift node {here}, then ringrift token create --role voter {here}" in said.stdout
    )
    [made] = (data / ".local/share/ringrift").iterdir()
    assert made.name == "voter"
