"""A command uses its input as given, or names the reason why it does not."""

import gzip
import json
import shutil
from pathlib import Path

import pytest
import torch
from msgspec.structs import replace

from ringrift import Config, Game, WeightsError, load_weights, save_weights
from ringrift.builtin import get_model_path
from ringrift.ops.matches.plan import MatchPart, MatchPlan
from ringrift.ops.matches.store import save_part
from ringrift.wire.job import EvaluationDone, Weights
from tests.support.cli import ringrift
from tests.support.paths import ROOT

CONFIG = Config.parse("hex8_2p")
MODEL = get_model_path(CONFIG.name)


@pytest.fixture(autouse=True)
def _work_in_a_new_directory(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("ringrift.train.base.process.limit_cpu_usage", lambda threads: None)


def save_match(folder: str, digit: str, opponent: str | Weights = "heuristic-2") -> None:
    plan = MatchPlan(CONFIG.name, Weights(digit * 64, ""), opponent, 20)
    keys = tuple(f"{n:016x}" for n in range(20))
    finals = tuple((f"1{key[1:]}", f"2{key[1:]}") for key in keys)
    result = EvaluationDone("", (2, 1) * 10, 2, 20, 40, 1.0, openings=keys, finals=finals)
    Path(folder).mkdir(parents=True)
    save_part(Path(folder), plan, MatchPart(result))


def test_linked_run_is_summarized_and_a_broken_link_is_named() -> None:
    save_match("results/monday", "1")
    save_match("disk/tuesday", "2")
    Path("results/tuesday").symlink_to("../disk/tuesday")
    done = ringrift("results", "summarize", "results", "--json")
    assert len(json.loads(done.stdout)["summary"]["matches"]) == 2
    shutil.rmtree("disk")
    assert "tuesday is a broken link" in ringrift("results", "verify", "results").stderr


def test_anchor_that_never_played_is_rejected_unless_it_is_the_default() -> None:
    save_match("results", "1", Weights("2" * 64, ""))
    refused = ringrift("results", "summarize", "results", "--anchor", "heuristic-22")
    assert refused.returncode == 2 and not Path("results/summary.json").exists()
    done = ringrift("results", "summarize", "results")
    assert done.returncode == 0 and "No rating for" in done.stderr and "] Elo" in done.stderr


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("results summarize absent", "absent cannot be read"),
        ("results summarize lfs.safetensors", "is a file"),
        ("models export builtin model.pt", "ending in .safetensors or .onnx"),
        ("debug --output report.zip", "ending in .tar.gz"),
        ("tui --screenshot screen.png", "ending in .svg"),
        ("operator snapshot save state.json", "ending in .snap"),
        ("models show lfs.safetensors", "git lfs pull"),
        ("models show model.safetensors.gz", "gunzip"),
        ("selfplay --games 1 --out games --opponent-share 0.5", "needs --opponent"),
        ("fleet upgrade . --interval 1m", "needs --follow"),
        ("fleet watch --interval 1m", "needs --follow"),
        ("fleet deploy --check --only gpu-1", "Use --dry-run"),
        ("restore backup --list --snapshot 5", "backup verify --snapshot"),
        ("backup verify snapshots/1.snap --snapshot 5", "not both"),
    ],
)
def test_cause_is_named(command: str, expected: str) -> None:
    Path("lfs.safetensors").write_text("version https://git-lfs.github.com/spec/v1\n")
    Path("model.safetensors.gz").write_bytes(gzip.compress(b"weights", mtime=1_700_000_000))
    done = ringrift(*command.split())
    assert (done.returncode, expected in done.stderr) == (2, True), done.stderr


def test_training_variable_is_named_by_a_command_that_does_not_use_it(monkeypatch) -> None:
    monkeypatch.setenv("RINGRIFT_PIPELINE_EVALUATION_SIMULATIONS", "8")
    done = ringrift("match", "--model", "builtin", "--against", "random-1", "--openings", "1")
    assert "Ignoring RINGRIFT_PIPELINE_EVALUATION_SIMULATIONS" in done.stderr


@pytest.mark.extended
def test_gzipped_models_and_shards_are_imported_from_a_directory() -> None:
    Path("old").mkdir()
    for path in (MODEL, ROOT / "tests/train/data/version-2-hex8_2p.shard"):
        Path("old", f"{path.name}.gz").write_bytes(gzip.compress(path.read_bytes()))
    Path("old/cut.safetensors.gz").write_bytes(gzip.compress(MODEL.read_bytes()[:-1]))
    result = json.loads(ringrift("import", "--dry-run", "old", "--json").stdout)
    assert (result["imported"], result["ignored"]) == (2, [])
    assert [error.split()[0] for error in result["errors"]] == ["old/cut.safetensors.gz"]


@pytest.mark.parametrize("dtype", [torch.float16, torch.float64])
def test_network_in_another_precision_loads_again(dtype) -> None:
    info, network = load_weights(MODEL, CONFIG)
    _, loaded = load_weights(save_weights("saved", network.to(dtype), info).path, CONFIG)
    assert torch.equal(loaded.policy.weight, network.policy.weight.float())


def test_network_that_could_not_be_loaded_is_not_saved() -> None:
    info, network = load_weights(MODEL, CONFIG)
    with pytest.raises(WeightsError, match="does not fit square8_2p"):
        save_weights("saved", network, replace(info, config="square8_2p"))
    network.policy.weight.data[0, 0] = torch.nan
    with pytest.raises(WeightsError, match="NaN"):
        save_weights("saved", network, info)
    network.extra = torch.nn.Linear(1, 1)
    with pytest.raises(WeightsError, match=r"extra\.bias is unexpected"):
        save_weights("saved", network, info)
    assert not Path("saved").exists()


def test_position_may_end_with_a_newline() -> None:
    state = Game.new(CONFIG.name).state
    assert Game.from_text(f"{state}\r\n").state == state
