"""Running a command."""

import sys

import pytest

from ringrift.base.subprocesses import RunError, RunTimeoutError, run_command


def test_failure_returns_its_code_and_undecodable_output():
    script = "import os, sys; os.write(1, sys.stdin.buffer.read() + bytes([255])); sys.exit(3)"
    result = run_command([sys.executable, "-c", script], timeout_s=60, stdin="é")
    assert (result.returncode, result.stdout) == (3, "é\ufffd")


def test_missing_program_is_named(tmp_path):
    with pytest.raises(RunError, match="absent") as caught:
        run_command([str(tmp_path / "absent")], timeout_s=60)
    assert not isinstance(caught.value, RunTimeoutError)


def test_slow_program_is_stopped():
    with pytest.raises(RunTimeoutError, match=r"0\.05 s"):
        run_command(["sleep", "60"], timeout_s=0.05)
