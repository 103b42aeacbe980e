"""Recovery commands reject invalid input with a one-line error and change nothing."""

import io
import sys
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

import pytest

from ringrift.cli.main import build_parser, exit_on_error
from ringrift.wire.join import Place, RejoinToken, write_rejoin

REJOIN_TOKEN = write_rejoin(
    RejoinToken("cd" * 16, "ab" * 16, 1, 9, "0" * 64, {"b": (Place("h", 1),)})
)


def run_operator(*arguments: object) -> tuple[int, str]:
    out, err, code = io.StringIO(), io.StringIO(), 0
    with redirect_stdout(out), redirect_stderr(err), pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "stdin", io.StringIO())
        try:
            with exit_on_error():
                build_parser()(["operator", *map(str, arguments)])
        except SystemExit as end:
            code = end.code if isinstance(end.code, int) else 0
    return code, err.getvalue()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("recover",), "No node found"),
        (("rejoin", REJOIN_TOKEN), "No node found"),
        (("authority", "--root", "root.pem"), "root.pem cannot be used"),
        (("authority", "--root", "noise"), "noise"),
        (("snapshot", "restore", "nowhere"), "nowhere cannot be used"),
        (("snapshot", "restore", "noise"), "noise is not a valid snapshot"),
        (("snapshot", "restore", "noise", "--at", "host"), "Invalid --at 'host'"),
        (("snapshot", "restore", "noise", "--at", "h:99999"), "expected HOST:PORT"),
        (("snapshot", "restore", "noise", "--name", "a b"), "letters, digits"),
    ],
)
def test_invalid_arguments_exit_2_with_one_line(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    arguments: tuple[object, ...],
    expected: str,
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "noise").write_bytes(b"\0\0\0\4noise")
    code, message = run_operator(*arguments, "--data", tmp_path / "d")
    assert (code, len(message.splitlines())) == (2, 1), message
    assert expected in message and message.endswith(".\n")
    markers = {"d", "intent", "lock"} if "restore" in arguments else set()
    assert {path.name for path in tmp_path.rglob("*")} == {"noise", *markers}


@pytest.mark.parametrize("path", [".", "nowhere", "noise"])
def test_inspect_rejects_invalid_snapshots(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "noise").write_bytes(b"\0\0\0\4noise")
    code, message = run_operator("snapshot", "inspect", path)
    assert code == 2 and len(message.splitlines()) == 1


@pytest.mark.parametrize("identity", ["{", '{"node_id": 7}'])
@pytest.mark.parametrize(
    "command", [("recover",), ("rejoin", REJOIN_TOKEN), ("authority", "--root", "x")]
)
def test_corrupt_identity_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...], identity: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "d").mkdir()
    (tmp_path / "d" / "identity.json").write_text(identity)
    code, message = run_operator(*command, "--data", tmp_path / "d")
    assert (code, len(message.splitlines())) == (2, 1)
    assert "is damaged" in message or "x cannot be used" in message


def test_invalid_rejoin_token_and_missing_vote_file_are_rejected(tmp_path: Path) -> None:
    (tmp_path / "identity.json").write_text(
        '{"node_id":"n-1","incarnation":"%s","boot":1}' % ("ab" * 16)
    )
    for token in ("nonsense", REJOIN_TOKEN[:-5]):
        code, message = run_operator("rejoin", token, "--data", tmp_path)
        assert code == 2 and "copy the whole token" in message
    code, message = run_operator("rejoin", REJOIN_TOKEN, "--data", tmp_path)
    assert code == 2 and "token's cluster" in message
    code, message = run_operator("recover", "--data", tmp_path)
    assert code == 2 and "vote file" in message
