"""Train a network on a trained model's outputs, if it cannot copy that model's weights.

Unlike the outcomes of games, these targets have no noise, so the same positions can be drawn many
times without being memorized.
"""

from contextlib import closing
from dataclasses import replace
from functools import partial

import msgspec
import torch

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.data.batches import Batch
from ringrift.train.data.sample_cache import SampleKind
from ringrift.train.data.window import MappedWindow
from ringrift.train.network import Network
from ringrift.train.network.inputs import unpack_inputs
from ringrift.train.training.learner import Learner
from ringrift.train.training.loop import TrainingContext, TrainingLoop
from ringrift.wire.job import TrainingJob

MAX_SAMPLES = 3_000_000
MAX_REUSE = 36
"""Draws per sample of the window: three for each symmetry of a hexagonal board."""
MAX_TIME_FRACTION = 0.5
"""The part of a job's time limit that imitation may take."""


def imitate(
    job: TrainingJob,
    learner: Learner,
    teacher: Network,
    window: MappedWindow,
    context: TrainingContext,
) -> bool:
    """Train on a teacher's outputs. Return False if stopped, which saves no checkpoint."""
    phase = msgspec.structs.replace(
        job,
        checkpoint_dir=None,
        max_seconds=job.max_seconds and MAX_TIME_FRACTION * job.max_seconds,
    )
    budget = min(MAX_SAMPLES, MAX_REUSE * window.counts[SampleKind.FULL])
    relabel = partial(relabel_batch, teacher.to(learner.group.device), window.config)
    run = TrainingLoop(phase, learner, window, budget, context, relabel)
    with closing(run.loader):
        return run.train()


@torch.no_grad()
def relabel_batch(teacher: Network, config: Config, batch: Batch) -> Batch:
    """Return a batch whose policy, win and rank targets are `teacher`'s predictions."""
    planes = batch.planes
    if planes.dim() == 2 and teacher.lookahead is None:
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
