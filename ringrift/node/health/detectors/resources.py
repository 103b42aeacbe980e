"""Report nodes with a full disk, low memory or a lagging event loop."""

from collections.abc import Iterator

from ringrift.base.format import format_size, join_names
from ringrift.node.health.codes import BlockCode, BlockReason
from ringrift.node.health.scan import Scan
from ringrift.wire.peer import MemoryTier, SoftState
from ringrift.wire.problems import kinds
from ringrift.wire.views import ProblemView
from ringrift.wire.work_kinds import WORK_KINDS

DEFAULT_DISK_FLOOR_BYTES = 2_000_000_000
"""The default of `node.disk_floor_bytes`: with less free space, a node claims no work."""
MEMORY_EFFECTS: dict[MemoryTier | None, str] = {
    "WARNING": "it starts no new self-play",
    "CRITICAL": "it cannot claim work",
    "EMERGENCY": "it cannot claim work, and stops its jobs, newest first",
}
"""The consequence of each memory tier that is reported."""
MAX_LAG_MS = 200.0
"""99th-percentile event loop lag at which peers may mistake a node for dead."""


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield the shortages that each node gossips."""
    for row in scan.live_nodes:
        soft = scan.observed.get_soft_state(row.id)
        name = scan.names[row.id]
        if shortage := _describe_disk_shortage(soft):
            yield _build_disk_problem(soft, shortage, row.id, name)
        if soft.memory_tier in MEMORY_EFFECTS:
            usage = "high" if soft.memory_percent is None else f"{soft.memory_percent:.0f}%"
            yield kinds.MEMORY_SHORT.build(
                f"memory usage is {usage} ({soft.memory_tier})",
                row.id,
                name,
                so=MEMORY_EFFECTS[soft.memory_tier],
                severity="warning" if soft.memory_tier == "WARNING" else None,
            )
        if soft.loop_lag_ms is not None and soft.loop_lag_ms >= MAX_LAG_MS:
            because = f"its event loop was blocked for {soft.loop_lag_ms:.0f} ms"
            yield kinds.LOOP_LAGS.build(because, row.id, name)


def _build_disk_problem(soft: SoftState, shortage: str, node: str, name: str) -> ProblemView:
    reasons = {kind: BlockReason.decode(text) for kind, text in soft.hindered or ()}
    blocked = [kind for kind, reason in reasons.items() if reason.code is BlockCode.DISK]
    if blocked and len(reasons) < len(WORK_KINDS):  # The node still claims other work.
        effect = f"it claims no {join_names(blocked)} work"
        return kinds.DISK_FULL.build(shortage, node, name, so=effect, severity="warning")
    return kinds.DISK_FULL.build(shortage, node, name)


def _describe_disk_shortage(soft: SoftState) -> str:
    """Describe a node's free disk space if it is too low, or return an empty string.

    Only the node knows its own threshold. The default is assumed if it runs an earlier release, or
    if it blocks all work for another reason.
    """
    blocked = dict(soft.hindered or ())
    for reason in map(BlockReason.decode, blocked.values()):
        if reason.code is BlockCode.DISK:
            return reason.detail
    use_default = soft.hindered is None or len(blocked) == len(WORK_KINDS)
    free = soft.disk_free_bytes
    return (
        f"{format_size(free, precise=True)} free"
        if use_default and free is not None and free < DEFAULT_DISK_FLOOR_BYTES
        else ""
    )
