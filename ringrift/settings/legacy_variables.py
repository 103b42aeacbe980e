"""Name the replacements for the previous system's ``RINGRIFT_*`` variables.

The old variables are never applied, because most differ from their replacements in units or scope.
docs/reference/old-variables.md is generated from this table.
"""

from fnmatch import fnmatchcase

REPLACEMENTS: dict[tuple[str, ...], str] = {
    ("NODE_ID",): "Use `RINGRIFT_NODE_NAME`. The node ID is generated from the name.",
    ("DATA_DIR", "P2P_STATE_DIR", "P2P_STORAGE_ROOT", "CHECKPOINT_DIR"): (
        "Use `ringrift node --data` with a new directory."
    ),
    ("CONFIG_PATH",): "Use `ringrift node --profile` with a TOML profile.",
    ("LOG_LEVEL",): "Use `RINGRIFT_NODE_LOG_LEVEL`, with a lowercase value.",
    ("LOG_FILE", "LOG_FORMAT", "LOG_JSON"): (
        "No replacement: nodes write JSON logs to the data directory. See `ringrift logs`."
    ),
    ("P2P_PORT",): "Use `RINGRIFT_HTTP_PORT` for status and `RINGRIFT_PEERS_PORT` for peers.",
    ("HEALTH_PORT",): "Use `RINGRIFT_HTTP_SENTINEL_PORT`.",
    ("P2P_BIND_ADDR",): (
        "Use `RINGRIFT_HTTP_LISTEN` for status and `RINGRIFT_PEERS_LISTEN` for peers."
    ),
    ("ADVERTISE_*", "P2P_ADVERTISE_*"): "Use `RINGRIFT_PEERS_ADVERTISE`, as HOST or HOST:PORT.",
    ("P2P_PEERS", "P2P_BOOTSTRAP_SEEDS", "P2P_DEFAULT_SEEDS", "COORDINATOR_URL"): (
        "Use `RINGRIFT_DISCOVERY_SEEDS` if the addresses in the join token are not enough."
    ),
    ("SOCKS_PROXY",): "Use `RINGRIFT_PEERS_PROXY`.",
    ("CLUSTER_AUTH_TOKEN", "CLUSTER_AUTH_TOKEN_FILE"): (
        "Use `RINGRIFT_JOIN_TOKEN` or `ringrift node --join-file`, with a new token from "
        "`ringrift token create`."
    ),
    ("P2P_VOTERS",): "Use `ringrift token create --role` or `ringrift operator role`.",
    ("P2P_VOTER_MIN_QUORUM", "P2P_QUORUM", "MIN_VOTER_QUORUM"): (
        "No replacement: a quorum is always a majority of the voters."
    ),
    (
        "GOSSIP_INTERVAL_*",
        "P2P_GOSSIP_INTERVAL",
        "P2P_HEARTBEAT_INTERVAL",
        "P2P_PEER_TIMEOUT",
        "P2P_ELECTION_TIMEOUT",
        "P2P_LEADER_LEASE_DURATION",
    ): "Use `ringrift operator timing`, which sets all timeouts for the cluster.",
    ("MEMBERSHIP_MODE", "CONSENSUS_MODE"): (
        "No replacement: membership always uses SWIM and consensus always uses Raft."
    ),
    ("IS_COORDINATOR", "NODE_ROLE", "SELFPLAY_ENABLED", "TRAINING_ENABLED", "GAUNTLET_ENABLED"): (
        "Use `RINGRIFT_WORKER_KINDS`. An empty value runs no jobs."
    ),
    ("EXPORT_ENABLED",): "No replacement: each training job builds its own dataset.",
    ("JOB_GRACE_PERIOD",): "Use `RINGRIFT_WORKER_STOP_GRACE_S`.",
    ("MEMORY_TIER_*", "P2P_MEMORY_*_THRESHOLD"): (
        "Use `RINGRIFT_NODE_MEMORY_TIERS`, which takes all four percentages."
    ),
    ("MAX_DISK_PERCENT", "P2P_DISK_*_THRESHOLD"): (
        "Use `RINGRIFT_NODE_DISK_FLOOR_BYTES`, which is free space in bytes."
    ),
    ("BATCH_SIZE",): "Use `ringrift config set` with `pipeline.batch_size`.",
    ("LEARNING_RATE",): "Use `ringrift config set` with `pipeline.learning_rate`.",
    ("EPOCHS",): "Use `ringrift config set` with `pipeline.max_reuse`.",
    ("TRAINING_THRESHOLD", "MIN_GAMES_FOR_TRAINING"): (
        "Use `ringrift config set` with `pipeline.min_new_samples`, which counts samples."
    ),
    ("GAUNTLET_GAMES",): "Use `ringrift config set` with `pipeline.evaluation_openings`.",
    ("NN_MEMORY_TIER", "NN_ARCHITECTURE"): "Use `ringrift config set` with `pipeline.network`.",
    ("STALENESS_WEIGHT*", "VOI_WEIGHT*", "DATA_STARVATION_*"): (
        "Use `ringrift config set` with `pipeline.priorities`."
    ),
    ("MAX_DATA_AGE_HOURS", "ALLOW_STALE_DATA"): (
        "No replacement: the training window is measured in samples, not hours."
    ),
    ("ALLOW_PENDING_GATE", "PARITY_VALIDATION", "SKIP_SHADOW_CONTRACTS"): (
        "No replacement: there is one rules engine and no parity gate."
    ),
    ("WORK_QUEUE_*_LIMIT", "CB_*"): (
        "No replacement: queue limits and circuit breaker thresholds are fixed."
    ),
    ("S3_BUCKET", "S3_PREFIX"): "Use `RINGRIFT_BACKUP_TO`, as s3://BUCKET/PREFIX.",
    ("BACKUP_INTERVAL", "S3_SYNC_INTERVAL"): "Use `RINGRIFT_BACKUP_INTERVAL_S`.",
    ("OWC_*",): "Use `RINGRIFT_BACKUP_TO` with a mounted directory, and `ringrift import`.",
    ("SLACK_WEBHOOK*", "WEBHOOK_URL"): "Use `RINGRIFT_ALERTS_WEBHOOK_URL` on every voter.",
    ("ALERT_LEVEL",): "Use `RINGRIFT_ALERTS_MIN_SEVERITY`.",
    ("DISCORD_WEBHOOK*", "SMTP_*", "ALERT_EMAILS"): (
        "No replacement: alerts are sent only as Slack-compatible JSON."
    ),
    ("P2P_AUTO_UPDATE", "P2P_GIT_*"): "Use `ringrift fleet upgrade --follow` with a git URL.",
    (
        "SSH_*",
    ): "Use `ringrift fleet deploy`, which reads its inventory and your SSH configuration.",
    ("LAMBDA_*", "VAST_*", "RUNPOD_*"): (
        "Use `ringrift fleet providers`, which reads LAMBDA_API_KEY, VAST_API_KEY and "
        "RUNPOD_API_KEY."
    ),
    ("SCALE_UP_*", "SCALE_DOWN_*"): "Use `ringrift fleet scale`, with a target size and a budget.",
}
"""The advice for each group of shell-style patterns. Patterns omit the prefix."""


def find_replacement(name: str) -> str | None:
    """Return the advice for a variable name without its prefix, or None if it is not listed."""
    for patterns, advice in REPLACEMENTS.items():
        if any(fnmatchcase(name, pattern) for pattern in patterns):
            return advice
    return None
