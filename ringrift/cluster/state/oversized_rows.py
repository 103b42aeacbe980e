"""Decode the rows whose sums outgrew their own types before format 15.

The rows are loaded unchanged, so a node that restarts keeps the digest of the nodes that still hold
them in memory. `repair` removes the values when the cluster upgrades.
"""

from typing import Any

from msgspec import UNSET, UnsetType, field
from msgspec.structs import asdict, astuple, replace

from ringrift.cluster.state.models import Model
from ringrift.cluster.state.work import EvaluationOutcome, EvaluationWork, Item
from ringrift.wire.decoding import msgpack_decoder


class _OversizedMatch(EvaluationOutcome, frozen=True, tag="evaluation"):
    histogram: tuple[int, ...]
    distinct_openings: int
    distinct_games: int


class _OversizedModel(Model, frozen=True, kw_only=True):
    matches: dict[str, _OversizedMatch] = field(default_factory=dict[str, _OversizedMatch])  # pyright: ignore[reportIncompatibleVariableOverride]


class _OversizedChunk(EvaluationWork, frozen=True, tag="evaluation"):
    first_opening: int | UnsetType = UNSET


class _OversizedItem(Item, frozen=True, kw_only=True):
    payload: _OversizedChunk


def decode_oversized_row(table: str, raw: memoryview) -> tuple[Any, Model | Item] | None:
    """Decode a key and row without limits on sums, or return None if the table holds no sums.

    Raises:
        msgspec.DecodeError: The row is invalid for another reason.
    """
    if table == "models":
        sha256, model = msgpack_decoder(tuple[str, _OversizedModel]).decode(raw)
        matches = {key: EvaluationOutcome(*astuple(match)) for key, match in model.matches.items()}
        return sha256, replace(Model(**asdict(model)), matches=matches)
    if table == "work":
        number, item = msgpack_decoder(tuple[int, _OversizedItem]).decode(raw)
        payload = EvaluationWork(*astuple(item.payload))
        return number, replace(Item(**asdict(item)), payload=payload)
    return None
