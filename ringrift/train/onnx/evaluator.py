"""Run inference for search with an ONNX model."""

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.state import Tables, tables_for
from ringrift.train.data.positions import generate_positions
from ringrift.train.inference.utilities import compute_utilities
from ringrift.train.onnx.inputs import InputEncoder
from ringrift.train.onnx.session import Floats, OnnxError, OnnxNetwork
from ringrift.train.onnx.signature import POLICY, RANKS, WINS

_SAMPLE_POSITIONS = 12


class OnnxEvaluator:
    """An evaluator for `Search`. Its methods raise `OnnxError` if the model's outputs are invalid.

    Args:
        network: The model.
        tables: The rules that the lookahead features are computed with.

    Attributes:
        wins: The win probabilities [B, players] of the latest batch, starting with the mover.
        loop: None, because no compiled simulation loop can run the model.
    """

    loop = None

    def __init__(self, network: OnnxNetwork, tables: Tables) -> None:
        self._network = network
        self._encoder = InputEncoder(network.config, tables, network.inputs)
        seats = tables.players
        self._shapes = {POLICY: (tables.actions,), WINS: (seats,), RANKS: (seats, seats)}
        self.wins = np.zeros((0, seats), np.float32)

    def evaluate(self, planes: Floats) -> tuple[Floats, Floats]:
        outputs = self._network.run(self._encoder.encode(planes))
        for name, output in outputs.items():
            self._check_output(name, output, len(planes))
        utilities, self.wins = compute_utilities(outputs[WINS], outputs.get(RANKS))
        return outputs[POLICY], utilities

    def evaluate_wanted(
        self, planes: Floats, wanted: NDArray[np.int64] | None
    ) -> tuple[Floats, Floats]:
        return self.evaluate(planes)

    def _check_output(self, name: str, output: Floats, batch: int) -> None:
        """Reject what the search kernels would read out of bounds, or could not compare."""
        expected = (batch, *self._shapes[name])
        if output.shape != expected or output.dtype != np.float32:
            raise OnnxError(
                f"{self._network.name} returns {name} as {output.dtype}{list(output.shape)}: "
                f"expected float32{list(expected)} for {self._network.config.name}."
            )
        if not np.isfinite(output).all():
            raise OnnxError(f"{self._network.name} returns NaN or infinite values in {name}.")


def validate_onnx(network: OnnxNetwork) -> None:
    """Run the model on sample positions. Raises `OnnxError` unless search can use it."""
    evaluator = OnnxEvaluator(network, tables_for(network.config))
    planes = generate_positions(network.config, _SAMPLE_POSITIONS).numpy()
    for batch in (planes, planes[:1]):
        evaluator.evaluate(batch)
