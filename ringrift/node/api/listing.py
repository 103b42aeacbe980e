"""Parse the parameters that routes for long lists share, and encode their responses."""

from collections.abc import Iterable, Mapping

import trio
from starlette.datastructures import QueryParams
from starlette.responses import Response

from ringrift.node.runtime.json_parts import encode_in_parts
from ringrift.wire.http.requests import parse_int_parameter

MAX_PAGE_ITEMS = 100_000
"""The largest `limit`, which exceeds the size of every table."""


def parse_limit(parameters: QueryParams) -> int | None:
    """Return the `limit` parameter, or None for no limit. Raises `RequestError`."""
    given = parameters.getlist("limit")
    return parse_int_parameter(given, "limit", default=None, low=1, high=MAX_PAGE_ITEMS)


def parse_flag(parameters: QueryParams, name: str, *, default: bool) -> bool:
    """Return a parameter that is 0 or 1. Raises `RequestError`."""
    return bool(parse_int_parameter(parameters.getlist(name), name, default=default, low=0, high=1))


async def build_list_response(
    fields: Mapping[str, object], name: str, items: Iterable[object]
) -> Response:
    """Encode a JSON object with `fields` and the array `name`, letting other tasks run."""
    parts: list[bytes] = []
    for part in encode_in_parts(fields, {name: items}):
        parts.append(part)
        await trio.lowlevel.checkpoint()
    return Response(b"".join(parts), media_type="application/json")
