"""ONNX models compute what PyTorch does, and files of other origin play or name their fault."""

import pickle
import random
import subprocess
import sys
from pathlib import Path

import numpy as np
import onnx
import pytest
import torch
from onnx import TensorProto, helper
from torch.fx.experimental.proxy_tensor import make_fx

from ringrift import (
    Config,
    EngineError,
    Game,
    Model,
    ModelError,
    encode_game,
    encode_planes,
    index_moves,
    initial_network,
    load_model,
)
from ringrift.base.errors import UserError
from ringrift.base.extras import require_extra
from ringrift.engine.state import tables_for
from ringrift.train.data.positions import generate_positions
from ringrift.train.data.replay import Referee
from ringrift.train.games.openings import even_utility
from ringrift.train.inference.utilities import compute_utilities
from ringrift.train.network.architecture import PRESETS
from ringrift.train.onnx.evaluator import OnnxEvaluator
from ringrift.train.onnx.export import export_onnx
from ringrift.train.onnx.session import OnnxNetwork
from tests.support.cli import ringrift

CONFIG = Config.parse("hex8_2p")
ACTIONS = tables_for(CONFIG).actions
MINIATURES = {
    "hex8_3p": ("v3", {"blocks": 3, "channels": 16, "outlook": True, "lookahead_version": 2}),
    "square8_2p": ("v5-heavy", {"blocks": 1, "channels": 16, "attention": 1, "outlook": True}),
    "hex8_2p": ("tiny", {"blocks": 1, "channels": 8}),
}
"""Between them, these have every kind of layer, board and input."""


def compare_with_pytorch(name: str, preset: str, changes: dict) -> None:
    config = Config.parse(name)
    network = initial_network(config, 1, preset, **changes).eval()
    generator = torch.Generator().manual_seed(1)
    with torch.no_grad():  # Some output layers start at zero, which would hide an error.
        for parameter in network.parameters():
            parameter += 0.02 * torch.randn(parameter.shape, generator=generator)
        planes = generate_positions(config, 9)
        expected = network(planes)._asdict()
    exported = OnnxNetwork(export_onnx(network, config), "model.onnx")
    outputs = exported.run(encode_planes(config, planes.numpy(), exported.inputs))
    assert (exported.config, len(outputs)) == (config, 2 if config.players == 2 else 3)
    for head, output in outputs.items():
        reference = expected[head].numpy()
        # The logits of `v3` reach 116, where PyTorch itself is 0.0016 from its float64 result.
        tolerance = max(0.001, 3e-5 * np.abs(reference).max())
        assert np.abs(output - reference).max() < tolerance, head
    evaluator = OnnxEvaluator(exported, tables_for(config))
    found = (*evaluator.evaluate(planes.numpy()), evaluator.wins)
    wanted = (outputs["policy"], *compute_utilities(outputs["wins"], outputs.get("ranks")))
    assert all(map(np.allclose, found, wanted, strict=True))


@pytest.mark.extended
@pytest.mark.parametrize("name", MINIATURES)
def test_exported_graph_matches_pytorch_at_another_batch_size(name: str) -> None:
    compare_with_pytorch(name, *MINIATURES[name])


@pytest.mark.slow
@pytest.mark.parametrize("preset", PRESETS)
def test_every_preset_matches_pytorch(preset: str) -> None:
    compare_with_pytorch("hex8_2p", preset, {"outlook": not preset.startswith("tiny")})


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize(
    "trace",
    [
        lambda module, planes: torch.export.export(module, (planes,)),
        lambda module, planes: make_fx(module)(planes),
    ],
)
def test_tracing_the_lookahead_features_raises(trace) -> None:
    with pytest.raises(RuntimeError, match="cannot be traced"):
        trace(initial_network(CONFIG, 1, "scout").eval(), generate_positions(CONFIG, 1))


@pytest.mark.extended
def test_policy_indices_name_the_moves_that_search_would_play() -> None:
    game, rng = Game.new("hex8_3p"), random.Random(1)
    referee = Referee(game.tables)
    while game.result is None:
        moves = index_moves(game)
        assert set(moves.values()) <= set(game.legal())
        if game.count_legal() > 1 and not any("recovery_slide" in it for it in moves.values()):
            assert len(moves) == len(referee.legal_moves(game.row))
        game.play(rng.choice(game.legal()))
    assert index_moves(game) == {}
    with pytest.raises(EngineError, match="the game is over"):
        encode_game(game)


@pytest.mark.extended
def test_best_policy_index_is_the_models_move_without_search() -> None:
    network = initial_network(CONFIG, 3, "scout").eval()
    game = Game.new(CONFIG.name)
    with torch.no_grad():
        policy = network(torch.from_numpy(encode_game(game)["planes"])).policy[0]
    moves = index_moves(game)
    best = Model(network, CONFIG.name, "0" * 64).best_move(game, simulations=1)
    index = next(index for index, move in moves.items() if move == best)
    assert policy[index] == pytest.approx(float(policy[list(moves)].max()), abs=0.02)


def test_unknown_input_and_wrong_shape_are_rejected() -> None:
    with pytest.raises(EngineError, match="Unknown input 'board'"):
        encode_game(Game.new(CONFIG.name), ["board"])
    with pytest.raises(EngineError, match=r"expected \[B, 44, 9, 9\]"):
        encode_planes(CONFIG, np.zeros((1, 44, 8, 8), np.float32))


def test_even_wins_without_ranks_give_the_even_utility() -> None:
    utilities, _ = compute_utilities(np.zeros((1, 4), np.float32), None)
    assert utilities[0] == pytest.approx([even_utility(4)] * 4)


def save_graph(
    path: Path, *, name="planes", shape=("B", 44, 9, 9), actions=ACTIONS, weight=0.0
) -> Path:
    """Save a model whose outputs are constant."""
    nodes = [
        helper.make_node("GlobalAveragePool", [name], ["pooled"]),
        helper.make_node("Flatten", ["pooled"], ["flat"]),
    ]
    weights, outputs = [], []
    for head, size in (("policy", actions), ("wins", 2)):
        array = np.full((shape[1], size), weight, np.float32)
        weights.append(onnx.numpy_helper.from_array(array, f"{head}_weight"))
        nodes.append(helper.make_node("MatMul", ["flat", f"{head}_weight"], [head]))
        outputs.append(helper.make_tensor_value_info(head, TensorProto.FLOAT, [shape[0], size]))
    planes = helper.make_tensor_value_info(name, TensorProto.FLOAT, shape)
    graph = helper.make_graph(nodes, "own", [planes], outputs, weights)
    opsets = [helper.make_opsetid("", 18)]
    onnx.save(helper.make_model(graph, opset_imports=opsets, ir_version=10), path)
    return path


@pytest.mark.extended
@pytest.mark.parametrize("batch", ["B", 1])
def test_own_graph_plays_and_survives_pickling(tmp_path: Path, batch) -> None:
    model = load_model(save_graph(tmp_path / "own.onnx", shape=(batch, 44, 9, 9)))
    game = model.new_game()
    move = model.best_move(game, simulations=8)
    assert move in game.legal()
    assert pickle.loads(pickle.dumps(model)).best_move(game, simulations=8) == move


@pytest.mark.extended
@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        ({"name": "input"}, "has the inputs input: expected planes"),
        ({"shape": (4, 44, 9, 9)}, "only batches of 4"),
        ({"shape": ("B", 3, 9, 9)}, "fits no game configuration"),
        ({"actions": 100}, r"returns policy as float32\[12, 100\]"),
        ({"weight": np.nan}, "returns NaN"),
    ],
)
def test_unusable_graph_names_its_fault(tmp_path: Path, fault: dict, expected: str) -> None:
    with pytest.raises(ModelError, match=expected):
        load_model(save_graph(tmp_path / "own.onnx", **fault))


@pytest.mark.extended
def test_own_graph_plays_a_match(tmp_path: Path) -> None:
    options = ["--openings", "20", "--simulations", "0", "--cores", "1"]
    path = save_graph(tmp_path / "own.onnx")
    done = ringrift("match", "--model", path, "--against", "random-1", *options)
    assert done.returncode == 0 and "Verdict" in done.stdout, done.stderr


@pytest.mark.extended
def test_own_graph_plays_a_game_in_the_terminal(tmp_path: Path) -> None:
    seats = f"{save_graph(tmp_path / 'own.onnx')},random"
    command = [sys.executable, "-m", "ringrift", "play", "--seats", seats, "--simulations", "2"]
    done = subprocess.run([*command, "--seed", "1"], input="", capture_output=True, text=True)
    assert done.returncode == 0 and " won by " in done.stdout, done.stderr


@pytest.mark.parametrize(
    "command",
    [
        "learn --out run --from",
        "selfplay --games 1 --out run --model",
        "import --dry-run",
        "models show",
    ],
)
def test_commands_that_need_weights_reject_a_graph(tmp_path: Path, monkeypatch, command) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("ringrift.train.base.process.limit_cpu_usage", lambda threads: None)
    done = ringrift(*command.split(), save_graph(tmp_path / "own.onnx"))
    assert done.returncode == 2 and "is an ONNX model" in done.stderr


def test_missing_package_is_named_with_its_install_command() -> None:
    with pytest.raises(UserError, match=r"optional package absent_package.*-m pip install"):
        require_extra("onnx", "numpy", "absent_package")
