"""Says which networks the nodes can train, and which work is kept for those with a card."""

from collections.abc import Set as AbstractSet
from typing import Final

from ringrift.engine.config import Config
from ringrift.node.state.formats import CPU_FALLBACK, LOOKAHEAD_MODELS
from ringrift.node.state.models import Model
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import Kind, Needs, TrainingWork
from ringrift.wire.job import Preset
from ringrift.wire.presets import LOOKAHEAD_BOARDS, LOOKAHEAD_PRESETS

LARGE_MODEL_BYTES: Final = 2_000_000
"""Weights from which on a network is slow to train on a processor: `tiny` has 0.6 to 0.9 MB, `v2`
over 3 MB."""
GPU_ONLY_PRESETS: Final[frozenset[Preset]] = frozenset({"v3", "v4", "v5", "v5-heavy-large"})
"""Architectures of which no fit begins without a card: it goes through all games there are."""
CORE_FLOPS: Final = 1e11
"""Operations a second of a core in training. Judging positions with `v3` it does twice as many
(docs/networks.md)."""


def can_start_preset(
    state: ClusterState, config: str, preset: Preset, away: AbstractSet[str]
) -> bool:
    """Whether a network of this architecture suits the board, and the nodes that are there."""
    if preset in LOOKAHEAD_PRESETS:
        suits = Config.parse(config).board in LOOKAHEAD_BOARDS
        return suits and state.charter.current.format >= LOOKAHEAD_MODELS
    return preset not in GPU_ONLY_PRESETS or has_gpu_node(state, "training", away)


def training_requirements(
    state: ClusterState, parent: Model | None, away: AbstractSet[str]
) -> Needs:
    """What a fit that goes on from `parent` needs: a card, if it is large and a node has one.

    Before work could be released from that, it might wait for ever.
    """
    large = parent is not None and parent.provenance.bytes >= LARGE_MODEL_BYTES
    released = state.charter.current.format >= CPU_FALLBACK
    return Needs(gpu=large and released and has_gpu_node(state, "training", away))


def is_gpu_only(state: ClusterState, config: str, work: TrainingWork, timeout_s: float) -> bool:
    """Whether a fit waits for a card however long that takes: one core would not end it in time."""
    if work.preset in GPU_ONLY_PRESETS:
        return True
    parent = state.models.rows.get(work.parent or "")
    if parent is None or parent.provenance.bytes < LARGE_MODEL_BYTES:
        return False
    cells = Config.parse(config).board_spec.cells
    # Each weight of four bytes is multiplied and added on every cell, and three times to learn.
    row = 3 * 2 * parent.provenance.bytes / 4 * cells
    return work.max_reuse * work.new_rows * row / CORE_FLOPS > timeout_s


def has_gpu_node(state: ClusterState, kind: Kind, away: AbstractSet[str]) -> bool:
    """Whether a node with a card does this kind of work, and is not `away`."""
    lives = [row.life for row in state.members.nodes() if row.is_schedulable and row.id not in away]
    return any(
        life is not None and life.abilities.gpu is not None and kind in life.abilities.kinds
        for life in lives
    )
