"""Build `peers` and `self` in `GET /status`, which the previous system's scripts read."""

from statistics import fmean

from ringrift.base.bounded import GIB
from ringrift.cluster.state.members import Member
from ringrift.node.health.observed import Observation
from ringrift.node.health.queue.running import RunningWork
from ringrift.wire.views import NodeView, PeerRole, PeerView


def get_role(node: str, observed: Observation) -> PeerRole:
    """Return a node's role. The previous system did not distinguish observers from followers."""
    return "leader" if node == observed.leader_id else "follower"


def build_peer_view(
    node: NodeView, row: Member, observed: Observation, running: RunningWork
) -> PeerView:
    """Convert a node's view to the previous system's field names and units."""
    free_bytes, disk_bytes = node.disk_free_bytes, node.disk_bytes
    disk_percent = None
    if free_bytes is not None and disk_bytes:
        disk_percent = round(max(0.0, 100 * (1 - free_bytes / disk_bytes)), 1)
    gpu_percents = node.gpus_busy_percent
    others = running.others_by_node.get(node.id, ())
    # Gossip probes only some peers in each round, so a live peer's last message may be old.
    heartbeat_age_s = 0.0 if node.alive else observed.heard_s.get(node.id)
    return PeerView(
        node_id=node.id,
        name=node.name,
        role=get_role(node.id, observed),
        selfplay_jobs=running.count_selfplay(node.id),
        training_jobs=sum(item.kind == "training" for item in others),
        host=row.reach.addresses[0].host if row.reach.addresses else None,
        last_heartbeat=None
        if heartbeat_age_s is None
        else round(observed.now_ms / 1000 - heartbeat_age_s),
        nat_blocked=None if node.inbound is None else not node.inbound,
        cpu_percent=node.cpu_percent,
        memory_percent=node.memory_percent,
        disk_percent=disk_percent,
        disk_free_gb=None if free_bytes is None else round(free_bytes / GIB, 1),
        has_gpu=None if row.boot_record is None else row.boot_record.abilities.gpu is not None,
        gpu_name=None if row.boot_record is None else row.boot_record.abilities.gpu,
        gpu_percent=round(fmean(gpu_percents), 1) if gpu_percents else None,
    )
