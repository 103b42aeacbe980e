"""Replace a batch's targets with a trained model's outputs, for a network that cannot copy it.

Unlike the outcomes of games, these targets have no noise, so the same positions can be drawn many
times without being memorized.
"""

from dataclasses import replace

import torch

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.data.batches import Batch
from ringrift.train.network import Network
from ringrift.train.network.inputs import unpack_inputs

MAX_SAMPLES = 3_000_000
MAX_REUSE = 36
"""Draws per sample of the window: three for each symmetry of a hexagonal board."""
MAX_TIME_FRACTION = 0.5
"""The part of a job's time limit that imitation may take."""


@torch.no_grad()
def relabel_batch(teacher: Network, config: Config, batch: Batch) -> Batch:
    """Return a batch whose policy, win and rank targets are `teacher`'s predictions."""
    planes = batch.planes
    if planes.dim() == 2 and teacher.outlook is None:
        planes, _ = unpack_inputs(tables_for(config), planes)
    targets = batch.policy
    outputs = teacher(planes, wanted=(targets.rows, targets.actions))
    policy = outputs.policy.masked_fill(~targets.legal, -torch.inf).softmax(1)
    return replace(
        batch,
        policy=replace(targets, policy=policy, weight=torch.ones_like(targets.weight)),
        wins=outputs.wins.softmax(1),
        ranks=batch.ranks if outputs.ranks is None else outputs.ranks.softmax(2),
    )
