"""Every benchmark is documented, and starts against the current source."""

import re
import runpy
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
CHILD_PROCESSES = {"lossy_proxy", "voter_cluster"}
SCRIPTS = {
    ".".join(path.relative_to(ROOT).with_suffix("").parts): path
    for path in sorted(ROOT.glob("benchmarks/**/*.py"))
    if '__name__ == "__main__"' in path.read_text() and path.stem not in CHILD_PROCESSES
}


def test_every_script_is_named_by_a_page():
    pages = [ROOT / "CONTRIBUTING.md", *ROOT.glob("docs/**/*.md")]
    text = "\n".join(page.read_text() for page in pages)
    assert SCRIPTS.keys() - set(re.findall(r"benchmarks(?:\.\w+)+", text)) == set()


@pytest.mark.extended
@pytest.mark.parametrize("name", SCRIPTS)
def test_script_imports_and_prints_its_help(name, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", [name, "--help"])
    with pytest.raises(SystemExit) as stopped:
        runpy.run_path(str(SCRIPTS[name]), run_name="__main__")
    assert stopped.value.code == 0
    assert "usage:" in capsys.readouterr().out
