"""The inputs and outputs of an ONNX model (docs/reference/networks.md#onnx).

The name of the lookahead input includes its version, so a graph needs no metadata, and cannot be
given features that it was not trained with.
"""

from pathlib import Path
from typing import Final

ONNX_SUFFIX: Final = ".onnx"
EXTRA: Final = "onnx"
PLANES: Final = "planes"
LOOKAHEAD_VERSIONS: Final = {"lookahead_v1": 1, "lookahead_v2": 2}
POLICY: Final = "policy"
WINS: Final = "wins"
RANKS: Final = "ranks"


def is_onnx_name(name: str | Path) -> bool:
    """Return whether a file name has the suffix of an ONNX model."""
    return str(name).lower().endswith(ONNX_SUFFIX)


def explain_onnx_limits(name: object) -> str:
    """Return the error for an ONNX file where a model's weights are needed."""
    return (
        f"{name} is an ONNX model, which works only in `match`, `play` and `serve`. Use a "
        ".safetensors model."
    )
