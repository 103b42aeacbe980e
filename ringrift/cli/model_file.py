"""Validate a model file named on the command line."""

import hashlib
from pathlib import Path

from ringrift.cli.engine import announce_compilation
from ringrift.cli.target import fail
from ringrift.wire.job import Weights


def validate_model_file(option: str, path: Path, config: str) -> Weights:
    """Check that a model file loads and runs, and return its hash and absolute path.

    Exits with code 2 if the file is invalid.
    """
    from ringrift.bounded import open_bounded
    from ringrift.engine.config import Config, EngineError
    from ringrift.train.base.artifacts import MAX_ARTIFACT_BYTES
    from ringrift.train.base.header import HeaderError, read_header

    try:
        game = Config.parse(config)
        with open_bounded(path, MAX_ARTIFACT_BYTES) as file:
            metadata = read_header(file).get("__metadata__")
            if not isinstance(metadata, dict) or "ringrift" not in metadata:
                raise HeaderError("no ringrift metadata")
            file.seek(0)
            sha256 = hashlib.file_digest(file, "sha256").hexdigest()
    except EngineError as error:
        fail(str(error), 2)
    except OSError as error:
        fail(f"{option}: {path} cannot be read ({error.strerror}).", 2)
    except HeaderError as error:
        fail(f"{option}: {path} is not a ringrift weights file ({error}).", 2)

    # Import PyTorch after the header check, so that an invalid file is rejected quickly.
    from ringrift.train.network.weights import WeightsError
    from ringrift.train.training.validation import load_validated_model

    announce_compilation()
    try:
        load_validated_model(path, game, sha256)
    except WeightsError as error:
        fail(f"{option}: {error}", 2)
    return Weights(sha256, str(path.resolve()))
