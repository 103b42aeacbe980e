"""The content of evidence files, which hold the complete verdicts of old models.

The content follows from the rows, so the state machine can check that a file holds exactly the
details that it is about to remove.
"""

import hashlib
from collections.abc import Sequence
from typing import Final

import msgspec

from ringrift.cluster.state import formats
from ringrift.cluster.state.models import Models, Verdict
from ringrift.wire.decoding import msgpack_decoder

_MAGIC: Final = b"ringrift evidence 1\0"
_decoder = msgpack_decoder(tuple[tuple[str, Verdict], ...])


def encode_evidence_file(models: Models, hashes: Sequence[str]) -> bytes:
    """Return a file with the current verdicts of these models, skipping any that have none."""
    rows = (models.rows.get(sha256) for sha256 in hashes)
    return _MAGIC + formats.encode(
        tuple((row.sha256, row.verdict) for row in rows if row is not None and row.verdict)
    )


def hash_evidence_file(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def decode_evidence_file(content: bytes) -> dict[str, Verdict]:
    """Return a file's verdicts by model hash. Raises `ValueError`."""
    if not content.startswith(_MAGIC):
        raise ValueError("not an evidence file")
    try:
        return dict(_decoder.decode(content[len(_MAGIC) :]))
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(str(error)) from error
