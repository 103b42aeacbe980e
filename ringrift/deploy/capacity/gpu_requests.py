"""Decide from a pool's resource requests whether it pays for GPUs."""

import re
from typing import Final, cast

from ringrift.deploy.capacity.pool import Pool

_SLURM_REQUEST: Final = re.compile(r"--gpus(-per-\w+)?=|--gres=(.*,)?gpu\b")
_ZERO_COUNT: Final = re.compile(r"0|0?\.\.\d*")
"""A count or a range of counts that admits a machine without a GPU."""


def requests_gpus(pool: Pool) -> bool:
    """Return whether every worker of the pool gets a GPU that its node is meant to use."""
    if pool.env.get("CUDA_VISIBLE_DEVICES") in ("", "-1"):
        return False
    if pool.slurm is not None:
        return any(
            _SLURM_REQUEST.match(option) and not re.search("[=:]0$", option)
            for option in pool.slurm.options
        )
    gpu = None if pool.dstack is None else _get_field(pool.dstack.task.get("resources"), "gpu")
    if gpu is None:
        return False
    if isinstance(gpu, dict):  # As in dstack, the count defaults to at least 1.
        count = _get_field(cast(object, gpu), "count")
        if isinstance(count, dict):
            return bool(_get_field(cast(object, count), "min"))
        gpu = count
    return not any(_ZERO_COUNT.fullmatch(part.strip()) for part in str(gpu).split(":"))


def _get_field(table: object, name: str) -> object:
    return cast(dict[str, object], table).get(name) if isinstance(table, dict) else None
