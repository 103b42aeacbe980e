"""Encode large JSON objects in parts.

The encoder holds the GIL, so one long call would block the event loop even from another thread.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice

import msgspec

ITEMS_PER_PART = 200
"""The largest items are models with a certificate, and 200 of them take a few milliseconds."""


def encode_in_parts(
    fields: Mapping[str, object], arrays: Mapping[str, Iterable[object]]
) -> Iterator[bytes]:
    """Yield one JSON object with the non-empty `fields` and the lazily consumed `arrays`."""
    yield msgspec.json.encode(fields).removesuffix(b"}")
    for name, items in arrays.items():
        yield b",%s:[" % msgspec.json.encode(name)
        remaining = iter(items)
        separator = b""
        while part := list(islice(remaining, ITEMS_PER_PART)):
            yield separator + msgspec.json.encode(part)[1:-1]
            separator = b","
        yield b"]"
    yield b"}"
