"""Pool files are validated before anything is launched."""

import re
from pathlib import Path

import pytest

from ringrift.deploy.capacity.pool_file import PoolError, load_pool
from tests.support.paths import ROOT

TOP = 'name = "gpu"\ntarget = 2\n'
SLURM = '[slurm]\ndirectory = "jobs"\n'
BUDGET = "[budget]\nmax_price = 2\nhourly = 4\ntotal = 100\n"
DSTACK = '[dstack]\nurl = "http://127.0.0.1:3000"\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_pool_is_read_as_editors_save_it(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "pool.toml"
    path.write_text(TOP + 'max_duration = "2 H"\n' + SLURM, encoding, newline="\r\n")
    pool = load_pool(path)
    assert (pool.max_duration_s, pool.slurm.directory) == (7_200, str(tmp_path / "jobs"))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", "name: this field is required"),
        ("name = ", "invalid TOML"),
        (TOP, "[slurm] or a [dstack]"),
        (TOP + SLURM + BUDGET + DSTACK, "[slurm] or a [dstack]"),
        (TOP + DSTACK, "needs a [budget]"),
        (TOP.replace("gpu", "../x") + SLURM, "name:"),
        (TOP.replace("2", "-1") + SLURM, "target:"),
        (TOP + "max_duration = 60\n" + SLURM, "max_duration:"),
        (TOP + 'max_duration = "1m"\n' + SLURM, "max_duration:"),
        (TOP + 'max_durtion = "1h"\n' + SLURM, "did you mean max_duration"),
        (TOP + SLURM + 'profile = "cpu"', "slurm.profile: unknown field; move it"),
        (TOP + SLURM + '"a - at `$.b\\n" = 1', "unknown field"),
        (TOP + SLURM + BUDGET.replace("100", "nan"), "budget.total:"),
        (TOP + SLURM + BUDGET.replace("100", "inf"), "budget.total:"),
        (TOP + SLURM + BUDGET.replace("4", "1"), "budget.hourly:"),
        (TOP + SLURM + 'options = ["--arr=1-100"]', "controls --arr"),
        (TOP + SLURM + 'options = ["-t", "600"]', "one long option"),
        (TOP + SLURM + '[env]\n"A;B" = "1"', "not a valid variable name"),
        (TOP + SLURM + '[env]\nRINGRIFT_JOIN_TOKEN = "x"', "env.RINGRIFT_JOIN_TOKEN:"),
        (TOP + SLURM + '[env]\nRINGRIFT_WORKER_SLOT = "2"', "did you mean RINGRIFT_WORKER_SLOTS"),
        (TOP + SLURM + '[env]\nRINGRIFT_WORKER_SLOTS = "many"', "variable RINGRIFT_WORKER_SLOTS"),
        (TOP + 'profile = "h1000"\n' + SLURM, "h1000"),
        (TOP + 'profile = "pool.toml"\n' + SLURM, "unknown section"),
        (TOP + BUDGET + DSTACK + "[dstack.task]\nnodes = 8", "dstack.task.nodes:"),
        (TOP + BUDGET + DSTACK.replace("//", "//user:secret@"), "dstack.url:"),
    ],
)
def test_invalid_pool_names_the_field(tmp_path: Path, text: str, expected: str) -> None:
    (tmp_path / "pool.toml").write_text(text)
    with pytest.raises(PoolError, match=re.escape(expected)):
        load_pool(tmp_path / "pool.toml")


@pytest.mark.parametrize("backend", [SLURM, BUDGET + DSTACK])
def test_profile_on_the_worker_may_complete_the_variables(tmp_path: Path, backend: str) -> None:
    env = '[env]\nRINGRIFT_PIPELINE_OPPONENT_SHARE = "0.1"'
    (tmp_path / "pool.toml").write_text(f'{TOP}profile = "/absent/own.toml"\n{backend}{env}')
    assert load_pool(tmp_path / "pool.toml").profile == "/absent/own.toml"


@pytest.mark.parametrize("guide", ["slurm", "rented-gpus"])
def test_pool_file_in_the_guide_is_valid(tmp_path: Path, guide: str) -> None:
    text = (ROOT / "docs/guides" / f"{guide}.md").read_text()
    (tmp_path / "pool.toml").write_text(re.findall(r"```toml\n(.*?)```", text, re.DOTALL)[0])
    assert load_pool(tmp_path / "pool.toml").target
