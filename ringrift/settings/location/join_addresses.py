"""Keep the addresses through which this machine joined, because no voter may advertise them.

A cloud VM knows only its private address, although it is reached at a public one. They are not in
`seeds.json`, which every change of the voters replaces, and they name no node: a connection does.
"""

from typing import Final

import msgspec

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.writing import write_private_file
from ringrift.settings.location.paths import NodePaths, PathError
from ringrift.wire.decoding import json_decoder
from ringrift.wire.join import Place
from ringrift.wire.raft import MAX_VOTERS

MAX_JOIN_ADDRESSES: Final = MAX_VOTERS


def load_join_addresses(paths: NodePaths) -> tuple[Place, ...]:
    """Return the saved addresses, newest first. Raises `PathError` or `OSError`."""
    try:
        return json_decoder(tuple[Place, ...]).decode(read_bounded(paths.join_addresses, MIB))
    except FileNotFoundError:
        return ()
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise PathError(
            f"{paths.join_addresses} is damaged ({error}); delete it, or write "
            '[["HOST", PORT]] into it'
        ) from error


def save_join_address(paths: NodePaths, place: Place) -> None:
    """Add an address, and drop the oldest if there are too many. Raises like the loader."""
    places = list(dict.fromkeys([place, *load_join_addresses(paths)]))
    write_private_file(paths.join_addresses, msgspec.json.encode(places[:MAX_JOIN_ADDRESSES]))
