"""Files of variables are checked against what systemd would read from them."""

import plistlib
from pathlib import Path

import pytest

from ringrift.deploy.agent.service import format_env_file
from ringrift.deploy.env_file import check_env_file, read_env_file
from ringrift.deploy.service_launchd import Launchd
from ringrift.deploy.service_spec import ServiceError, ServiceSpec
from tests.support.cli import ringrift


def check(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "node.env").write_bytes(content)
    check_env_file(tmp_path / "node.env")


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (b"A=1\n\nexport B=secret\n", "node.env:3: .*`export`"),
        (b"A='x\r\ny z=1'\r\nB-C=secret", "node.env:3: .*NAME=VALUE"),
        ("A=“secret”".encode(), "node.env:1: .*plain quotes"),
        ("A=secreté".encode("latin-1"), "node.env:1: .*UTF-8"),
        ("A=secret".encode("utf-8-sig"), "byte-order mark"),
        ("A=secret".encode("utf-16"), "UTF-8"),
        (b"A=1\n \nB: secret\n", "node.env:3: .*ignore this line"),
        (b"A=secret\nB=1\nA =2", "node.env:3: .*earlier value of A"),
        (b"A=x#1\nB=secret  # the key", "node.env:2: .*comment"),
        (b'A="x # 1" \nB="secret" # the key', "node.env:2: .*nothing after it"),
        (b"A='secret\nB=1", "node.env:1: .*closing quote"),
    ],
)
def test_lost_variable_is_located_without_its_value(tmp_path: Path, content: bytes, expected: str):
    with pytest.raises(ServiceError, match=expected) as caught:
        check(tmp_path, content)
    assert "secret" not in str(caught.value).removeprefix(str(tmp_path))


def test_lines_after_valid_syntax_are_still_checked(tmp_path: Path) -> None:
    valid = b'# export A=\xe9\n; a b=c\n A = 1\r\nB="x\nexport C=1"\nD=a\\\nb c=d\nE=\n'
    valid += format_env_file({"F": '"$a` \\', "G": "“é”"}).encode()
    with pytest.raises(ServiceError, match=r"node\.env:11: "):
        check(tmp_path, valid + b"export H=1")


def test_values_are_unquoted(tmp_path: Path) -> None:
    awkward = {"E": '"$a` \\ \n# b '}
    text = "# A=0\n A = a b \r\nB='x \\ '\nC=c\\\nd\\$\nD=\n" + format_env_file(awkward)
    (tmp_path / "env").write_text(text)
    assert (
        read_env_file(tmp_path / "env") == {"A": "a b", "B": "x \\ ", "C": "cd$", "D": ""} | awkward
    )


def test_installed_service_still_reads_a_file_with_likely_mistakes(tmp_path: Path) -> None:
    (tmp_path / "env").write_text("A=1\nnotes\nA=2 # two\n")
    assert read_env_file(tmp_path / "env") == {"A": "2 # two"}


def test_launchd_service_loads_the_file_itself(tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "env").write_text(f"RINGRIFT_BACKUP_TO={tmp_path}/hunter2\n")
    spec = ServiceSpec("ringrift", "user", ("ringrift",), "me", tmp_path, env_file=tmp_path / "env")
    definition = Launchd("user").render(spec)
    assert "hunter2" not in definition
    for name, value in plistlib.loads(definition.encode())["EnvironmentVariables"].items():
        monkeypatch.setenv(name, value)
    assert "hunter2" in ringrift("backup", "list", "--data", tmp_path).stderr
