"""The mutation runner counts only repeatable failures as kills, and resumes."""

import json
import subprocess
import sys

import pytest

from tests.support.paths import ROOT
from tools.mutation import scope

MODULE = """
def checked():
    return True
def unchecked():
    return True
def stalls():
    return True
def flaky():
    return True
"""
TESTS = """
import os, time
from guards import *

def test_guards():
    assert checked()
    unchecked()
    time.sleep(0 if stalls() else 600)
    if not flaky() and not os.path.exists("failed"):
        os.mkdir("failed")
        assert False
"""
DRIVER = """
import sys, pytest
from pathlib import Path
from tools.mutation import mutants, runner

runner.MIN_CPU_LIMIT_S = 1
found = mutants.generate_mutants("guards.py", Path("guards.py").read_text())
sys.exit(pytest.main([], [runner.MutationRunner(["guards.py"], found, Path("results.json"), 60)]))
"""


def test_scope_names_existing_files():
    assert scope.list_modules() and scope.list_tests()


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="mutation tests need Linux")
def test_only_repeatable_failures_kill_a_mutant(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "guards.py").write_text(MODULE)
    (tmp_path / "test_guards.py").write_text(TESTS)
    for _ in range(2):  # If the second run did not resume, the flaky mutant would survive.
        subprocess.run([sys.executable, "-c", DRIVER], cwd=tmp_path, check=True)
        verdicts = json.loads((tmp_path / "results.json").read_text()).values()
        statuses = [verdict["status"] for verdict in verdicts]
        assert statuses == ["killed", "survived", "inconclusive", "inconclusive"]
    assert (tmp_path / "guards.py").read_text() == MODULE
