"""The CPU optimizations do not change a network's outputs."""

import numpy as np
import pytest
import torch

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.player.search import WinEvaluator
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.inference.forward import utilities
from tests.support.train.networks import random_planes, randomized_network


@pytest.mark.parametrize("batch", [1, 5])
@pytest.mark.parametrize(("name", "blocks"), [("hex8_2p", 0), ("square8_3p", 1)])
def test_transformer_outputs_match_plain_pytorch(name: str, blocks: int, batch: int):
    config = Config.parse(name)
    network = randomized_network(config, blocks=blocks, attention=2, attention_heads=2)
    generator = torch.Generator().manual_seed(0)
    for parameter in network.parameters():  # Biases and the value head start at zero.
        parameter.data.add_(torch.randn(parameter.shape, generator=generator), alpha=0.1)
    planes = random_planes(network, batch)
    evaluators = Evaluator(network, "float32", "cpu"), WinEvaluator(network, tables_for(config))
    with torch.no_grad():
        expected = network(torch.as_tensor(planes))
    for evaluator in 2 * evaluators:  # A second call detects overwritten weights or inputs.
        logits, values = evaluator.evaluate(planes)
        np.testing.assert_allclose(logits, expected.policy.numpy(), atol=1e-4)
        np.testing.assert_allclose(values, utilities(expected).numpy(), atol=1e-4)
    assert all(parameter.is_contiguous() for parameter in network.parameters())
