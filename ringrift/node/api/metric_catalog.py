"""The name, type, labels and help text of every Prometheus metric.

Label values come from fixed sets, game configurations, current node IDs and GPU indexes. Work item
IDs, model hashes and free text are never labels.
"""

from ringrift.wire.http.monitoring import MetricSpec


def _gauge(description: str, *labels: str) -> MetricSpec:
    return MetricSpec(description, labels)


def _counter(description: str, *labels: str) -> MetricSpec:
    return MetricSpec(description, labels, is_counter=True)


LOCAL_METRICS = {
    "ringrift_applied_index": _gauge("Index of the last Raft entry applied on this node"),
    "ringrift_build_info": _gauge(
        "Always 1; the labels identify this node", "cluster_id", "node", "version"
    ),
    "ringrift_circuit_tier": _gauge(
        "Escalation tier, from 1, of each circuit breaker on this node that is not closed",
        "circuit",
    ),
    "ringrift_circuits": _gauge("Circuit breakers on this node, by state", "state"),
    "ringrift_commit_index": _gauge("Index of the last Raft entry known to be committed"),
    "ringrift_disk_free_bytes": _gauge("Free disk space on this node, in bytes"),
    "ringrift_election_duration_seconds": _gauge(
        "Time without a leader before the latest election that this node observed"
    ),
    "ringrift_event_loop_lag_seconds": _gauge("99th percentile of event loop lag"),
    "ringrift_gpu_busy_percent": _gauge("Utilization of each local GPU, in percent", "gpu"),
    "ringrift_gpu_memory_used_bytes": _gauge("Memory in use on each local GPU, in bytes", "gpu"),
    "ringrift_has_leader": _gauge("1 if this node knows of a leader, otherwise 0"),
    "ringrift_is_leader": _gauge("1 if this node is the leader, otherwise 0"),
    "ringrift_loop_failures": _counter("Background loop failures since this node started", "loop"),
    "ringrift_loop_healthy": _gauge("1 if the background loop is healthy, otherwise 0", "loop"),
    "ringrift_memory_percent": _gauge("Memory usage on this node, in percent"),
    "ringrift_peers_alive": _gauge("Other nodes that this node knows to be alive"),
    "ringrift_ready": _gauge("1 if this node is ready, otherwise 0"),
    "ringrift_scraper_certificate_expiry_seconds": _gauge(
        "Time until the scraper's own client certificate expires; only on the peer port"
    ),
    "ringrift_slots": _gauge("Compute slots on this node"),
    "ringrift_slots_busy": _gauge("Compute slots in use on this node"),
    "ringrift_uptime_seconds": _gauge("Seconds since this node started"),
}
"""Metrics that describe the scraped node."""

CLUSTER_METRICS = {
    "ringrift_backup_age_seconds": _gauge("Time since the node's last successful backup", "node"),
    "ringrift_backup_interval_seconds": _gauge("Configured time between its backups", "node"),
    "ringrift_champion_elo": _gauge("Elo rating of each game configuration's champion", "config"),
    "ringrift_champion_elo_standard_error": _gauge(
        "Standard error of the champion's Elo rating; the 95% interval is 1.96 times this to each "
        "side",
        "config",
    ),
    "ringrift_evaluation_games_per_second": _gauge(
        "Combined speed of the running evaluation jobs", "config"
    ),
    "ringrift_files_required": _gauge("Game and model files that the cluster needs"),
    "ringrift_files_unavailable": _gauge("Required files with no reachable replica"),
    "ringrift_files_under_replicated": _gauge("Required files with fewer replicas than the target"),
    "ringrift_game_length_moves": _gauge(
        "Mean length of recent self-play games, without forced passes", "config"
    ),
    "ringrift_games": _counter("Games registered for each game configuration", "config"),
    "ringrift_generation": _gauge("Latest model generation of each game configuration", "config"),
    "ringrift_health_score": _gauge("Cluster health score, from 0 (worst) to 1 (best)"),
    "ringrift_model_loss": _gauge(
        "Policy and value loss of the newest trained model, on training and validation samples",
        "config",
        "head",
        "split",
    ),
    "ringrift_problems": _gauge("Current problems, by severity and kind", "severity", "kind"),
    "ringrift_replicas_min": _gauge("Lowest number of reachable replicas of any required file"),
    "ringrift_replicas_target": _gauge("Target number of replicas of each required file"),
    "ringrift_seat_win_ratio": _gauge(
        "Fraction of recent self-play games from the standard start that each seat won",
        "config",
        "seat",
    ),
    "ringrift_selfplay_games_per_second": _gauge(
        "Self-play games stored per second, over ten minutes"
    ),
    "ringrift_term": _gauge("Current Raft term"),
    "ringrift_training_loss": _gauge(
        "Policy and value loss of the running training job", "config", "head"
    ),
    "ringrift_training_progress_ratio": _gauge(
        "Completed fraction of the running training job", "config"
    ),
    "ringrift_training_samples_per_second": _gauge("Speed of the running training job", "config"),
    "ringrift_victory_ratio": _gauge(
        "Fraction of recent self-play games that ended in each type of victory", "config", "type"
    ),
    "ringrift_voter_quorum_ok": _gauge("1 if the cluster has a quorum, otherwise 0"),
    "ringrift_voters": _gauge("Raft voters"),
    "ringrift_voters_alive": _gauge("Raft voters that are alive and responding"),
    "ringrift_work_items": _gauge("Work items in the cluster queue, by state", "state"),
    "ringrift_work_items_waiting": _gauge("Pending work items, by reason code", "reason"),
}
"""Metrics that describe the cluster. Every node exports them."""

NODE_METRICS = {
    "ringrift_node_certificate_expiry_seconds": _gauge(
        "Time until the node's certificate expires", "node"
    ),
    "ringrift_node_cpu_usage_ratio": _gauge("CPU utilization, from 0 to 1", "node"),
    "ringrift_node_disk_free_bytes": _gauge("Free space on the data directory's disk", "node"),
    "ringrift_node_disk_size_bytes": _gauge("Size of the data directory's disk", "node"),
    "ringrift_node_ephemeral": _gauge("1 if the node is ephemeral, otherwise 0", "node"),
    "ringrift_node_gpu_memory_size_bytes": _gauge("Total memory of each GPU", "node", "gpu"),
    "ringrift_node_gpu_memory_used_bytes": _gauge("Memory in use on each GPU", "node", "gpu"),
    "ringrift_node_gpu_usage_ratio": _gauge("Utilization of each GPU, from 0 to 1", "node", "gpu"),
    "ringrift_node_memory_usage_ratio": _gauge("Memory usage, from 0 to 1", "node"),
    "ringrift_node_selfplay_games_per_second": _gauge(
        "The node's games stored per second, over ten minutes", "node"
    ),
    "ringrift_node_slots": _gauge("Compute slots", "node"),
    "ringrift_node_slots_busy": _gauge("Compute slots in use", "node"),
    "ringrift_node_up": _gauge(
        "1 if the node is alive and 0 if it is down; omitted during a planned restart", "node"
    ),
    "ringrift_node_voter": _gauge("1 if the node is a Raft voter, otherwise 0", "node"),
}
"""Metrics that describe each node of the cluster. Every node exports them for all nodes."""

SENTINEL_METRICS = {
    "ringrift_sentinel_node_ready": _gauge("1 if the supervised node is ready, otherwise 0"),
    "ringrift_sentinel_node_responding": _gauge(
        "1 if the supervised node responded to the latest probe, otherwise 0"
    ),
    "ringrift_sentinel_node_running": _gauge("1 if the node's process is running, otherwise 0"),
    "ringrift_sentinel_resilience_score": _gauge(
        "Resilience score of the supervised node, from 0 (worst) to 1 (best)"
    ),
    "ringrift_sentinel_restarts": _counter("Node restarts, including planned restarts"),
}
"""Metrics on the sentinel's port."""

METRICS = LOCAL_METRICS | CLUSTER_METRICS | NODE_METRICS | SENTINEL_METRICS


def exported_name(name: str) -> str:
    """Return the name that queries use for a metric in `METRICS`."""
    return f"{name}_total" if METRICS[name].is_counter else name
