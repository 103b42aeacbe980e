"""Reject an output file whose name promises another format than its content."""

from pathlib import Path
from typing import Final

from ringrift.base.errors import UserError

_KNOWN_ENDINGS: Final = (
    *(".safetensors", ".onnx", ".pt", ".pth", ".pt2", ".ckpt", ".pkl", ".h5", ".pb", ".tflite"),
    *(".npz", ".npy", ".json", ".jsonl", ".csv", ".tsv", ".parquet", ".sqlite", ".db", ".sgf"),
    *(".gz", ".tgz", ".tar", ".zip", ".zst", ".xz", ".bz2", ".7z", ".shard", ".snap", ".state"),
    *(".svg", ".png", ".jpg", ".jpeg", ".gif", ".pdf", ".html", ".toml", ".yaml", ".yml"),
)
"""Any other ending is the user's own choice, as in `best.v2`."""


def require_matching_name(path: Path, *endings: str) -> None:
    """Raise `UserError` if the name has the ending of a known format other than `endings`."""
    name = path.name.lower()
    if name.endswith(_KNOWN_ENDINGS) and not name.endswith(endings):
        raise UserError(
            f"{path} would not have the format that its name says. Use a name ending in "
            f"{' or '.join(endings)}"
        )
