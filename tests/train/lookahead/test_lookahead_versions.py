"""Version 2 of the lookahead features finds more wins, and every path uses a model's version."""

import numpy as np
import pytest
import torch

from ringrift import Game
from ringrift.engine.config import Config
from ringrift.train.base.header import read_lookahead_version
from ringrift.train.inference.conversion import upgrade_lookahead
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.lookahead.features import compute_features, new_lookahead_scratch
from ringrift.train.lookahead.turns import WINS
from ringrift.train.network import initial_network
from ringrift.train.network.architecture import ArchitectureError, architecture_for
from ringrift.train.network.weights import WeightsInfo, load_weights, save_weights
from tests.support import tactics

CONFIG = Config.parse("square8_2p")


def flags_win(state, version):
    look = new_lookahead_scratch(Config.parse(Game.from_text(state).config), version=version)
    return bool(compute_features(look, tactics.encode(state))[1][0, WINS])


@pytest.mark.parametrize(
    "name", ["TWO_CLAIMS", "THREE_RINGS", "ALTERNATING_RINGS", "LONG_CHAIN", "BLOCKED_STACK"]
)
def test_only_version_2_flags_the_win(name):
    assert [flags_win(getattr(tactics, name), version) for version in (1, 2)] == [False, True]


def test_position_without_a_win_is_not_flagged():
    assert not flags_win(tactics.FORCED_LOSS, 2)


@pytest.mark.parametrize("changes", [{}, {"pooling_every": 1}], ids=["fused", "pytorch"])
def test_inference_uses_the_models_version(changes):
    old = initial_network(CONFIG, 1, "scout", **changes).eval()
    new = upgrade_lookahead(old, 2).eval()
    planes = tactics.encode(tactics.THREE_RINGS)
    with torch.no_grad():
        before, after = (each(torch.as_tensor(planes)).policy.numpy() for each in (old, new))
    assert not np.allclose(before, after, atol=1e-5)
    assert np.allclose(Evaluator(new, "float32", "cpu").evaluate(planes)[0], after, atol=1e-5)


@pytest.mark.parametrize("version", [1, 2])
def test_version_is_stored_only_if_older_releases_must_reject_the_model(tmp_path, version):
    network = initial_network(CONFIG, 1, "scout", lookahead_version=version)
    info = WeightsInfo(
        config=CONFIG.name, architecture=network.architecture, parent=None, run_id=""
    )
    path = save_weights(tmp_path, network, info).path
    assert (
        load_weights(path, CONFIG)[1].lookahead.version == read_lookahead_version(path) == version
    )
    assert (b"lookahead_version" in path.read_bytes()) == (version == 2)


@pytest.mark.parametrize(("preset", "version"), [("tiny", 2), ("scout", 3)])
def test_invalid_version_is_rejected(preset, version):
    with pytest.raises(ArchitectureError, match="lookahead_version"):
        architecture_for(CONFIG, preset, lookahead_version=version)
