"""The suite fails tests that apply commands only in an old state format."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT

CONFTEST = "from tests.conftest import pytest_configure"
TESTS = """
import pytest
from ringrift.cluster.state.formats import NEWEST
from tests.support.cluster.state.cluster import Ledger

@pytest.fixture
def old(): return Ledger.bootstrap(1)
def test_newest(): Ledger.bootstrap()
def test_previous(): Ledger.bootstrap(NEWEST - 1)
def test_old_fixture(old): pass
def test_no_commands(): pass
@pytest.mark.compatibility
def test_marked(old): pass
"""


@pytest.mark.extended
def test_only_unmarked_tests_of_old_formats_fail(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_sample.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", f"--rootdir={tmp_path}", str(tmp_path)]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    assert "2 failed, 3 passed" in output
    assert "::test_previous" in output and "::test_old_fixture" in output
