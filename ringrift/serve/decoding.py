"""Decode the bodies of search requests, without expanding a field that is too large.

msgspec checks a collection's length only after it has built the collection, which can take fifteen
times the memory of its text. Each field's text is therefore measured first.
"""

from collections.abc import Mapping
from functools import cache

import msgspec
from msgspec import Raw, Struct

from ringrift.base.bounded import KIB, MIB
from ringrift.base.format import format_limit
from ringrift.serve.messages import MAX_BODY_BYTES, MoveRequest
from ringrift.serve.webgame import messages as web
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.requests import RequestError, decode_body

MAX_FIELD_BYTES = 64 * KIB
_LARGE_FIELD_BYTES: Mapping[str, int] = {
    "moves": MIB,
    "game_state": MAX_BODY_BYTES,
    "board": MIB,
    "moveHistory": 4 * MIB,
}
"""The fields that may be larger. A long game on the largest board takes a tenth of these limits."""
_ABSENT = Raw()


class InvalidStateError(RequestError):
    """The `game_state` of a web game's request has a missing, mistyped or impossible value."""


def decode_move_request(body: bytes) -> MoveRequest:
    """Decode the body of `POST /move`. Raises `RequestError`."""
    return _decode_bounded(body, MoveRequest, "move request")


def decode_web_request[WebRequest: (web.MoveRequest, web.EvaluationRequest)](
    body: bytes, kind: type[WebRequest], expected: str
) -> WebRequest:
    """Decode a request of the web game. Raises `InvalidStateError` and `RequestError`."""
    fields = _split_fields(body, kind, expected)
    if "game_state" in fields:
        try:
            state = _decode_bounded(fields["game_state"], web.GameState, "game state")
        except RequestError as error:
            raise InvalidStateError(error.status, str(error)) from error
        fields["game_state"] = Raw(msgspec.json.encode(state))
    return decode_body(json_decoder(kind), msgspec.json.encode(fields), expected)


def _decode_bounded[T: Struct](text: bytes | Raw, kind: type[T], expected: str) -> T:
    # Decoding `text` itself would also expand the unmeasured first value of a repeated field.
    fields = _split_fields(text, kind, expected)
    return decode_body(json_decoder(kind), msgspec.json.encode(fields), expected)


def _split_fields(text: bytes | Raw, kind: type[Struct], expected: str) -> dict[str, Raw]:
    """Return the undecoded fields of `kind` that a JSON object has, by their JSON names."""
    outline = decode_body(json_decoder(_define_outline(kind)), text, expected)
    fields: dict[str, Raw] = msgspec.structs.asdict(outline)
    for name, value in fields.items():
        if len(value) > (limit := _LARGE_FIELD_BYTES.get(name, MAX_FIELD_BYTES)):
            raise RequestError(400, f"Invalid {expected}: `{name}` exceeds {format_limit(limit)}")
    return {name: value for name, value in fields.items() if len(value)}


@cache
def _define_outline(kind: type[Struct]) -> type[Struct]:
    return msgspec.defstruct(
        kind.__name__,
        [(name, Raw, _ABSENT) for name in kind.__struct_encode_fields__],
        forbid_unknown_fields=kind.__struct_config__.forbid_unknown_fields,
    )
