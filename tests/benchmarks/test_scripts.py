"""Every benchmark is documented, and runs against the current source."""

import re
import runpy
import subprocess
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
MODEL = "ringrift/builtin/hex8_2p.safetensors"
SMALL_RUNS = {
    "aged_fleet_load": "--seconds 2",
    "backup_cost": "",
    "compare_versions": f". hex8_2p --model {MODEL} --rounds 1 --seconds 0.5",
    "dashboard_speed": "--nodes 5 --items 10 --idle-seconds 1",
    "first_start": ".",
    "gpu": "--device cpu --quick",
    "idle_node": ". --seconds 1 --fake-jobs",
    "inference": "hex8_2p --presets scout",
    "levels": "hex8_2p 1 2 --games 2",
    "play_screen": ". --starts 1 --keys 2",
    "quorum": "transfer --times 1",
    "serve": "--positions 2 --games 2 --requests 10",
    "served_search": ". hex8_2p --positions 12",
    "serve_safety": "--games 2",
    "serving_costs": "hex8_2p --positions 1",
    "simulator_costs": "hex8_2p --scale 0.2",
    "state_size": "--scale 0.01",
    "tactics": "hex8_2p --wins 2",
    "training_threads": "--rounds 1 --samples 512",
    "experiments.calibrate_anchors": "--config hex8_2p --builtin --out OUT",
    "experiments.curves": "--seeds 1",
    "experiments.first_turn": "builtin --openings 2 --simulations 2",
    "experiments.heuristic": "--config hex8_2p --games 4",
    "experiments.int8_cost": "hex8_2p --games 4",
    "experiments.missed_wins": "hex8_2p --games 2",
    "experiments.promotion": "--challengers 10 --runs 1",
    "experiments.promotion_churn": "--trials 1 --equal-trials 1 --rows 1",
    "experiments.ratings": "--runs 2",
    "experiments.tune_heuristic": "--rounds 4",
    "experiments.value_loss": "hex8_2p",
}
SMALL_CONSTANTS = {
    "backup_cost": {"ARCHIVES": (100,), "DELAY_S": 0.001},
    "experiments.calibrate_anchors": {"GAMES": {"hex8": (2, 2, 2, 2)}},
    "experiments.value_loss": {"GAMES": 4},
}
NEED_SERVERS = {"compare_service", "long_run", "serve_games", "time_limits"}
NEED_PEERS = {"runtimes"}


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


def test_every_standalone_script_has_a_small_run():
    names = {name.removeprefix("benchmarks.") for name in SCRIPTS}
    assert names - NEED_SERVERS - NEED_PEERS == SMALL_RUNS.keys()


@pytest.mark.slow
@pytest.mark.parametrize("name", SMALL_RUNS)
def test_small_run_prints_results(name, tmp_path):
    program = (
        f"import sys, benchmarks.{name} as script\n"
        f"for name, constants in {SMALL_CONSTANTS}.items():\n"
        "    if module := sys.modules.get('benchmarks.' + name):\n"
        "        vars(module).update(constants)\n"
        "raise SystemExit(script.main())"
    )
    arguments = [tmp_path / "out" if it == "OUT" else it for it in SMALL_RUNS[name].split()]
    command = [sys.executable, "-c", program, *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=900)
    # Code 1 also reports a missed target, which means nothing in so small a run.
    assert done.returncode in (0, 1) and "Traceback" not in done.stderr, done.stdout + done.stderr
    assert re.search(r"\d", done.stdout)
