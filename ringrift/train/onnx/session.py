"""Open an ONNX file in ONNX Runtime, and check its inputs and outputs. This needs no kernel."""

import hashlib
import os
from pathlib import Path
from typing import Any, cast

import numpy as np
from numpy.typing import NDArray

from ringrift.base.bounded import read_bounded
from ringrift.base.errors import UserError
from ringrift.base.extras import require_extra
from ringrift.base.forking import PerProcess
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.state import tables_for
from ringrift.train.base.artifacts import MAX_ARTIFACT_BYTES
from ringrift.train.onnx.signature import EXTRA, LOOKAHEAD_VERSIONS, PLANES, POLICY, RANKS, WINS

Floats = NDArray[np.float32]
_FLOAT32 = "tensor(float)"
_FATAL_SEVERITY = 4
"""ONNX Runtime would also print each error that it raises."""


class OnnxError(ValueError):
    """An ONNX file cannot be used as a model. The message names the file."""


class OnnxNetwork:
    """An ONNX graph that runs on one CPU core.

    Args:
        content: The file's content.
        name: The file's name, for errors.

    Attributes:
        config: The game configuration, which the shape of the planes determines.
        inputs: The names of the graph's inputs.
        sha256: The file's hash.

    Raises:
        OnnxError: The file is invalid or lacks an input or output, or ONNX Runtime is missing.
    """

    def __init__(self, content: bytes, name: str) -> None:
        self.name = name
        self.nbytes = len(content)
        self.sha256 = hashlib.sha256(content).hexdigest()
        self._content = content
        self._sessions = PerProcess[Any]()
        inputs = {each.name: each for each in self._session.get_inputs()}
        outputs = [each.name for each in self._session.get_outputs()]
        self._check_names(inputs, outputs)
        self.inputs: tuple[str, ...] = tuple(inputs)
        self._outputs = [head for head in (POLICY, WINS, RANKS) if head in outputs]
        shape: list[object] = inputs[PLANES].shape
        self.config = self._find_config(shape)
        self._is_unbatched = shape[0] == 1
        if isinstance(shape[0], int) and not self._is_unbatched:
            raise OnnxError(
                f"{name} takes only batches of {shape[0]}. Export it with a dynamic batch size, or "
                "with a batch of 1."
            )

    @classmethod
    def read(cls, path: Path) -> OnnxNetwork:
        """Open a file. Raises `OnnxError`."""
        try:
            return cls(read_bounded(path, MAX_ARTIFACT_BYTES), os.fspath(path))
        except OSError as error:
            raise OnnxError(f"{path} cannot be read ({error.strerror}).") from error

    def __reduce__(self) -> tuple[object, ...]:
        return OnnxNetwork, (self._content, self.name)

    def run(self, inputs: dict[str, Floats]) -> dict[str, Floats]:
        """Return the outputs for a batch, by name. Raises `OnnxError`."""
        batch = len(inputs[PLANES])
        if self._is_unbatched and batch > 1:
            rows = ({name: it[at : at + 1] for name, it in inputs.items()} for at in range(batch))
            parts = list(map(self.run, rows))
            return {name: np.concatenate([it[name] for it in parts]) for name in self._outputs}
        try:
            values = self._session.run(self._outputs, inputs)
        except Exception as error:  # ONNX Runtime's errors have no common base class.
            raise OnnxError(f"{self.name} failed in ONNX Runtime: {_summarize(error)}") from error
        return dict(zip(self._outputs, values, strict=True))

    @property
    def _session(self) -> Any:
        return self._sessions.get(self._open_session)

    def _open_session(self) -> Any:
        try:
            require_extra(EXTRA, "onnxruntime")
        except UserError as error:
            raise OnnxError(f"{self.name} is an ONNX model. {error}") from error
        import onnxruntime

        runtime = cast(Any, onnxruntime)
        options = runtime.SessionOptions()
        options.intra_op_num_threads = 1
        options.log_severity_level = _FATAL_SEVERITY
        try:
            return runtime.InferenceSession(self._content, options, ["CPUExecutionProvider"])
        except Exception as error:
            if Path(f"{self.name}.data").exists():
                raise OnnxError(
                    f"{self.name} keeps its weights in another file. Export it with "
                    "external_data=False."
                ) from error
            raise OnnxError(
                f"{self.name} is not a valid ONNX model: {_summarize(error)}"
            ) from error

    def _check_names(self, inputs: dict[str, Any], outputs: list[str]) -> None:
        lookahead = inputs.keys() - {PLANES}
        if PLANES not in inputs or len(lookahead) > 1 or lookahead - LOOKAHEAD_VERSIONS.keys():
            raise OnnxError(
                f"{self.name} has the inputs {', '.join(inputs)}: expected {PLANES}, and "
                f"optionally {' or '.join(LOOKAHEAD_VERSIONS)}. Export it with these input_names."
            )
        if POLICY not in outputs or WINS not in outputs:
            raise OnnxError(
                f"{self.name} has the outputs {', '.join(outputs)}: expected {POLICY} and {WINS}. "
                "Export it with these output_names."
            )
        for name, each in inputs.items():
            if each.type != _FLOAT32:
                raise OnnxError(f"{self.name} takes {name} as {each.type}: expected float32.")

    def _find_config(self, shape: list[object]) -> Config:
        for config in CONFIGS:
            side = config.board_spec.side
            if shape[2:] == [side, side] and shape[1] == tables_for(config).planes:
                return config
        raise OnnxError(
            f"{self.name} takes planes of shape {shape}, which fits no game configuration. Use "
            "the shape that `encode_game` returns."
        )


def _summarize(error: Exception) -> str:
    return " ".join(str(error).split())[:300]
