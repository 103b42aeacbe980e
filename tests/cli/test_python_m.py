"""`python -m ringrift` runs one copy of the code, even if another is installed."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT


@pytest.mark.extended
def test_subprocesses_run_the_copy_that_python_m_loaded(tmp_path):
    shutil.copytree(ROOT / "ringrift/base", tmp_path / "ringrift/base")
    shutil.copy(ROOT / "ringrift/__main__.py", tmp_path / "ringrift")
    (tmp_path / "ringrift/__init__.py").touch()
    (tmp_path / "ringrift/cli").mkdir()
    (tmp_path / "ringrift/cli/main.py").write_text(
        "import subprocess\nfrom ringrift.base.processes import PYTHON\n"
        "def main(): subprocess.run([*PYTHON, '-c', 'import ringrift; print(ringrift.__file__)'])"
    )
    output = subprocess.check_output([sys.executable, "-m", "ringrift"], cwd=tmp_path, text=True)
    assert Path(output.strip()).samefile(tmp_path / "ringrift/__init__.py")
