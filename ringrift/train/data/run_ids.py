"""Derive distinct run IDs for the shards of self-play runs that share a seed.

A game is identified by its run ID and number, so runs that play different games need different IDs.
Runs with the same seed can also play identical games. Their IDs therefore share a suffix, the
family, which tells `ringrift import` which shards to compare.
"""

import hashlib

from ringrift.train.data.shards import ShardHeader
from ringrift.wire.job import SelfplayJob

_PREFIX_DIGITS = 16  # the cluster remembers retired runs by this prefix


def run_family(run_id: str) -> str:
    """Return the part of a run ID that all runs with the same seed share."""
    return run_id[_PREFIX_DIGITS:]


def derive_run_id(run: SelfplayJob | ShardHeader, variant: int = 0) -> str:
    """Return an ID in the run's family that depends on its model and search settings.

    `variant` separates runs that differ in something a shard's header does not record.
    """
    if isinstance(run, ShardHeader):
        model = run.source
    else:
        model = "untrained" if run.weights is None else run.weights.sha256
    family = run_family(run.run_id)
    key = (
        f"{family} {run.config} {model} {run.full_simulations} {run.full_considered} "
        f"{run.cheap_simulations} {run.cheap_considered} {run.full_fraction} {variant}"
    )
    return hashlib.sha256(key.encode()).hexdigest()[:_PREFIX_DIGITS] + family
