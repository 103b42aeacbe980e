"""Commands that load PyTorch reject a deleted working directory."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.extended
def test_selfplay_names_the_deleted_working_directory(tmp_path: Path) -> None:
    script = "import os; from ringrift.cli.main import main; os.rmdir(os.getcwd()); main()"
    command = [sys.executable, "-P", "-c", script, "selfplay", "hex8_2p"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert result.returncode == 2 and "working directory" in result.stderr
