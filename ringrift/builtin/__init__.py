"""The trained models that ship with the package. Importing this loads no weights.

`<configuration>.safetensors` is each game configuration's built-in model, which a later release may
replace with a stronger one. The model in `anchors/` defines the rating scale and never changes.
"""

from pathlib import Path
from typing import Final

NAME: Final = "builtin"
"""The model reference that selects a built-in model, and the source label of its import."""
DEFAULT_CONFIG: Final = "hex8_2p"
"""The game configuration of a reference that does not specify one."""
DIRECTORY: Final = Path(__file__).resolve().parent


def get_model_path(config: str) -> Path:
    """Return the file of a game configuration's built-in model."""
    return DIRECTORY / f"{config}.safetensors"


def get_baseline_name(sha256: str) -> str:
    """Return the name under which a built-in model plays without being in the cluster."""
    return f"{NAME}-{sha256[:12]}"


def explain_missing_import(config: str) -> str:
    """Return the error for an operation that needs the built-in model to be in the cluster."""
    return (
        f"This release's {config}:{NAME} is not in the cluster. Add it as a candidate with "
        f"`ringrift import {config}:{NAME}`."
    )
