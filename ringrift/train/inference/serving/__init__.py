"""One process judges positions for all selfplay on a graphics card.

    selfplay --planes, wanted logits, in shared memory--> evaluator process --answers--> selfplay

`client` is what a search asks, `memory` what both sides see, `server` the process. `batching`
decides, of what waits, which positions are judged together and when. So a card holds each network
once, and gets batches that no single game process could fill.

The two talk over a Unix socket in the directory above that of a job, named after the card.
"""

import zlib


def socket_name(card: str) -> str:
    """The name of the socket at which the evaluator process of a card is asked.

    A part of a card may be called by fifty characters, and the whole path of a socket has 107.
    """
    return f"gpu-{zlib.crc32(card.encode()):08x}.sock"
