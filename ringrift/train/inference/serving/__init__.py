"""Inference server shared by all self-play and evaluation jobs on one GPU.

The server loads each model once and combines requests into larger batches than one job could fill.
Inputs and outputs pass through shared memory. Notifications use a per-GPU Unix socket in the parent
of the job's working directory.
"""

import zlib

INFO_PREFIX = "INFO: "
"""Starts the lines of the server's standard error that are not warnings."""


def socket_name(gpu: str) -> str:
    """Return the socket file name of a GPU's inference server.

    The GPU name is hashed because MIG names can have 50 characters and socket paths only 107.
    """
    return f"gpu-{zlib.crc32(gpu.encode()):08x}.sock"
