"""The routes and commands that the migration guide and the security page name work."""

import re
import shutil

import pytest

from ringrift.cli.main import build_parser
from ringrift.settings.profile import load_settings
from tests.support.cli import ringrift
from tests.support.manual import PACKAGE, ROOT, read_source
from tests.support.node.api.exposure import EXPOSED_PATHS

GUIDE = (ROOT / "docs/guides/migration.md").read_text()


def test_routes_exist():
    paths = re.findall(r'ApiRoute\(\s*"GET",\s*"(.*?)"', read_source(PACKAGE / "node"))
    documented = set(re.findall(r"`GET (.*?)`", GUIDE))
    assert documented and documented <= set(paths)


def list_mechanism_commands() -> list[list[str]]:
    table = GUIDE.partition("## Mechanisms")[2].partition("\n## ")[0]
    return [command.split() for command in re.findall(r"`([^`]*ringrift [^`]*)` \|\n", table)]


@pytest.mark.extended
def test_commands_that_replace_the_old_mechanisms_work(node, tmp_path):
    reserve, watch, velocity, weights, switch = list_mechanism_commands()
    kinds = load_settings("cpu", dict([reserve[0].split("=")])).worker.kinds
    assert kinds == ("training", "evaluation")
    shutil.copy(ROOT / "tests/train/data/version-2-hex8_2p.shard", tmp_path)
    for expected in ("1 of 1 files imported", "Skipped 1"):
        done = ringrift(*watch[1:-1], tmp_path, "--data", node.data)
        assert (done.returncode, expected in done.stdout) == (0, True), done.stderr
    for command in (velocity, weights):
        assert ringrift(*command[1:], "--data", node.data).returncode == 0
    shown = ringrift("config", "show", "--data", node.data).stdout
    assert re.search(r"feedback_velocity +false", shown) and "hex8_2p=2" in shown
    build_parser().parse_args(switch[1:], exit_on_error=False)


def test_exposed_routes_are_documented():
    page = (ROOT / "docs/reference/security.md").read_text()
    text = page.partition("Other machines can read")[2].partition(".")[0]
    assert set(re.findall(r"`(/\w+)`", text)) == EXPOSED_PATHS
