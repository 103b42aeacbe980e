"""The catalog of problem kinds. Root causes come first, in order of severity."""

import math
from functools import partial

from ringrift.wire.problems.model import ProblemKind
from ringrift.wire.views import FixStep

TRANSIENT_S = 15.0
"""Long enough for a loop or job to be retried a few times, and for three rounds of node reports."""
NEGLECTED_S = 1800.0
"""A warning that has lasted this long is neither transient nor part of planned maintenance."""
STALLED = "{work} is stalled for {name}"

_node = partial(ProblemKind, subject="node")
_config = partial(ProblemKind, subject="config")
_work = partial(ProblemKind, subject="work")
_local = partial(_node, local=True, escalate_after_s=NEGLECTED_S)
_notice = partial(_local, escalate_after_s=math.inf)
_host = partial(_local, report_after_s=TRANSIENT_S)

_NO_COMMITS = "no work is assigned and no change is committed; nodes fall back to offline self-play"
_NO_SIGNING = "no machine can join and no certificate is renewed"
_POOR_GAMES = "its games are repetitive, or come from a weak model or a shallow search"
_NO_JOBS_OR_RESTART = "the node runs no jobs and cannot restart"
_RESTART = FixStep("Then restart the node", ("restart",))
_REPEAT_SELF_TEST = FixStep("Repeat the self-test", ("doctor", "gpu"))

# Consensus and membership

QUORUM_LOST = ProblemKind(
    "quorum_lost",
    "problem",
    "no quorum",
    "This node cannot reach a majority of the voters.",
    effect=_NO_COMMITS,
    hides_others=True,
    check="health",
)
NO_LEADER = ProblemKind(
    "no_leader",
    "problem",
    "no leader",
    "There is no leader, although a majority of the voters is reachable.",
    effect=_NO_COMMITS,
    report_after_s=5.0,
    hides_others=True,
    check="health",
)
NODE_REJECTED = _local(
    "node_rejected",
    "problem",
    "the cluster rejects this node",
    "The cluster rejects the node's key, for example after a revocation.",
    fix=(FixStep("Run `ringrift leave --force` on it, and then `ringrift join`"),),
    hides_others=True,
)
CERTIFICATE_EXPIRED = _local(
    "certificate_expired",
    "problem",
    "its certificate has expired",
    "The node's certificate has expired, as after 30 days offline.",
    effect="it cannot connect to its peers, but keeps its identity and data",
    fix=(
        FixStep("Run `ringrift fleet deploy`, or get a new token from `ringrift token create`"),
        FixStep("Use that token, without stopping the node", ("join", "TOKEN")),
    ),
    report_after_s=5.0,
    hides_others=True,
    check="credentials",
)
DUPLICATE_NODE = _local(
    "duplicate_node",
    "problem",
    "its data directory is a copy",
    "Another node runs from a copy of the same data directory.",
    effect="the cluster accepts only one process for each node ID",
    fix=(
        FixStep(
            "Stop this node. To add a machine, join from an empty data directory with a new token"
        ),
        FixStep("To move the node instead, stop the original before you copy it"),
    ),
    hides_others=True,
)
DATA_COPIED = _notice(
    "data_copied",
    "warning",
    "its data directory is a copy",
    "The node's data directory was copied, and the original may still be used.",
    effect="both directories have the same node ID and cluster ID",
    fix=(FixStep("If this copy is intended, restart it to clear the warning", ("restart",)),),
)
NODE_AWAY = _node(
    "node_away",
    "warning",
    "{name} is unreachable",
    "Gossip declares a node dead, or it has not made contact within a minute (15 s for a voter). "
    "It is a problem if one more voter failure would lose the quorum. Ephemeral nodes are exempt.",
    effect="other nodes take over its work where they can",
    blocks_work=True,
    check="voters",
)
NEVER_STARTED = _node(
    "never_started",
    "warning",
    "{name} never started",
    "A machine has joined, but its node has not made contact. Ephemeral nodes are exempt.",
    effect="it does no work",
    fix=(
        FixStep("Run `ringrift node` on {name}, and read its output if it exits"),
        FixStep("If it joined by mistake, revoke it", ("operator", "revoke", "{name}"), voter=True),
    ),
    report_after_s=60.0,
)
NODE_FLAPS = _node(
    "node_flaps",
    "warning",
    "{name} is flapping",
    "A node became unreachable three times in one hour.",
    effect="its work is repeatedly requeued",
    fix=(FixStep("Check its network, and drain it until it is stable", ("drain", "{name}")),),
    root_causes=(NODE_AWAY,),
)
SINGLE_SIGNER = ProblemKind(
    "single_signer",
    "warning",
    "only {name} can sign certificates",
    "Only one voter of a multi-node cluster has a signing certificate.",
    effect=f"while it is down, {_NO_SIGNING}",
    report_after_s=60.0,  # A new voter restarts, and then requests its signing certificate.
    clear_after_s=3.0,
    check="signers",
)
NO_SIGNER = ProblemKind(
    "no_signer",
    "warning",
    "no voter can sign certificates",
    "No reachable voter of a multi-node cluster has a signing certificate.",
    effect=_NO_SIGNING,
    fix=(FixStep("Run `ringrift operator authority --root FILE` on a voter, with the root key"),),
    escalate_after_s=NEGLECTED_S,
    check="signers",
)
CERTIFICATE_EXPIRING = _local(
    "certificate_expiring",
    "warning",
    "its certificate needs renewal",
    "The node's certificate expires within five days, or its signing certificate within 60 days.",
    effect="peers reject an expired certificate",
    fix=(
        FixStep("Start a voter that can sign certificates, and check that the node can reach it"),
    ),
    report_after_s=TRANSIENT_S,
    check="credentials",
)
CLOCK_SKEW = _node(
    "clock_skew",
    "warning",
    "{name} has a wrong clock",
    "A node's clock differs from most others by a minute. From one hour it is a problem.",
    effect="timestamps disagree; a node stops signing at one hour, and TLS can fail at one day",
    fix=(FixStep("Synchronize the clock of {name}, as with `sudo timedatectl set-ntp true`"),),
    report_after_s=TRANSIENT_S,
    escalate_after_s=NEGLECTED_S,
    check="clocks",
)
FORMAT_TOO_OLD = ProblemKind(
    "format_too_old",
    "problem",
    "the upgrade is not finished",
    "The cluster uses a state format that this release only reads and upgrades.",
    effect="upgraded nodes run no jobs, and an upgraded leader assigns none",
    report_after_s=5.0,
)
FORMAT_HELD = ProblemKind(
    "format_held",
    "warning",
    "the upgrade is not finalized",
    "A state format hold has kept the cluster on an older format for a day.",
    fix=(
        FixStep(
            "If you no longer need to downgrade, run `ringrift fleet finalize` with your "
            "inventory, or delete format-hold in the data directory of {name}"
        ),
    ),
)
TAILSCALE_KEY_EXPIRING = _node(
    "tailscale_key_expiring",
    "warning",
    "the Tailscale key of {name} needs renewal",
    "The Tailscale key of a permanent member expires within a week.",
    effect="the node cannot use the tailnet without a valid key",
    check="tailscale",
)
TAILSCALE_RELAYED = _node(
    "tailscale_relayed",
    "warning",
    "Tailscale traffic from {name} is mostly relayed",
    "Under 30% of this node's active Tailscale paths to other members are direct.",
    effect="file transfers are slower and latency is higher",
    fix=(FixStep("Run `tailscale netcheck`, and allow inbound UDP port 41641"),),
    report_after_s=300.0,
    check="tailscale",
)

# A node's machine

DISK_FULL = _node(
    "disk_full",
    "problem",
    "{name} is out of disk space",
    "A node has less free space than `node.disk_floor_bytes`. Up to a tenth above that, it "
    "trains but starts no self-play, which is a warning.",
    effect="it cannot claim work",
    fix=(FixStep("Free disk space on {name}, or lower its node.disk_floor_bytes"),),
    clear_after_s=60.0,
    root_causes=(NODE_AWAY,),
    blocks_work=True,
    check="disk",
)
MEMORY_SHORT = _node(
    "memory_short",
    "problem",
    "{name} is low on memory",
    "A node's memory tier is CRITICAL or higher. The tier WARNING is a warning.",
    fix=(FixStep("Stop other programs on {name}, or lower its worker.slots"),),
    blocks_work=True,
    check="memory",
)
LOOP_LAGS = _node(
    "loop_lags",
    "warning",
    "{name} is responding slowly",
    "A node's event loop lags by at least 200 ms.",
    effect="other nodes may mark it as dead",
    fix=(FixStep("Reduce the CPU load on {name}"),),
    report_after_s=60.0,
    escalate_after_s=600.0,
    clear_after_s=60.0,
    root_causes=(NODE_AWAY, MEMORY_SHORT),
    check="health",
)
LISTEN_FAILED = _host(
    "listen_failed",
    "warning",
    "it cannot listen on a port",
    "A port is in use, or the machine does not have the address in a `listen` setting.",
    effect="the node runs without that port, and keeps trying",
    fix=(FixStep("Free the port or bring up the network interface, or correct the setting"),),
)
OPEN_FILES_HIGH = _host(
    "open_files_high",
    "warning",
    "too many files are open",
    "The node uses 80% of its open-file limit.",
    effect="connections and jobs fail at the limit",
    fix=(
        FixStep("Restart the node, which closes them", ("restart",)),
        FixStep("If it recurs, raise the limit: `ulimit -n`, or LimitNOFILE in its systemd unit"),
    ),
)
GPU_MISSING = _host(
    "gpu_missing",
    "warning",
    "it has no GPU",
    "The node's profile expects a GPU, but the driver lists none.",
    effect="its jobs run on the CPU",
    fix=(
        FixStep(
            "Install the NVIDIA driver until `nvidia-smi` lists a GPU (in Docker, add --gpus all), "
            "or set node.gpu = false in its profile"
        ),
        _RESTART,
    ),
    check="gpu",
)
GPU_UNAVAILABLE = _host(
    "gpu_unavailable",
    "warning",
    "a GPU is unavailable",
    "A GPU stopped responding, or a job could not initialize CUDA on it.",
    effect="no job uses that GPU",
    fix=(FixStep("Find the reason, and apply its fix", ("doctor", "torch", "gpu")), _RESTART),
    check="gpu",
)
GPU_EXCLUSIVE = _host(
    "gpu_exclusive",
    "warning",
    "a GPU admits only one process",
    "A GPU is in exclusive-process compute mode, so training and inference cannot share it.",
    effect="the node stops using the GPU when a second process needs it",
    fix=(
        FixStep("Run `sudo nvidia-smi -c DEFAULT`, or request GPUs in the default compute mode"),
        _RESTART,
    ),
    check="gpu",
)
GPU_HOT = _host(
    "gpu_hot",
    "warning",
    "a GPU is overheating",
    "A GPU has reached the temperature at which it throttles.",
    effect="its jobs run more slowly",
    fix=(FixStep("Improve its cooling, or lower its power limit with `nvidia-smi -pl`"),),
)
GPU_MEMORY_SHORT = _host(
    "gpu_memory_short",
    "warning",
    "a GPU is low on memory",
    "A GPU has less than 1 GB free.",
    effect="new jobs may fail to start",
    fix=(FixStep("Stop other programs that use the GPU, or lower worker.slots"),),
)
GPU_SELF_TEST_FAILED = _local(
    "gpu_self_test_failed",
    "problem",
    "a GPU failed its self-test",
    "A GPU computed incorrect results, or none, when the node started.",
    fix=(_REPEAT_SELF_TEST, FixStep("Apply the fix that it prints"), _RESTART),
    check="gpu",
)
CHECK_FAILS = _notice(
    "check_fails",
    "problem",
    "the known-answer check fails",
    "The node gave a wrong answer that the cluster state does not record yet. It is a warning if "
    "the check only keeps crashing.",
    effect="its results are not verified",
    fix=(FixStep("Repeat the check", ("doctor", "answers")), _RESTART),
)
MISMATCH_ACCEPTED = _notice(
    "mismatch_accepted",
    "warning",
    "it works despite wrong answers",
    "The node has failed the known-answer check since it started, and `worker.wrong_answers` is "
    "`warn`.",
    effect="its games, models and matches count, although they may be wrong",
    fix=(FixStep("Repeat the check", ("doctor", "answers")),),
)
JOB_STALLED = _local(
    "job_stalled",
    "problem",
    "a job makes no progress",
    "A job has made no progress for a fifth of `worker.stall_timeout_s`. Time spent waiting for a "
    "CPU does not count.",
    effect="its slot is idle until the job is stopped and requeued",
    fix=(FixStep("Check whether jobs work on it", ("doctor", "answers")),),
)
GPU_FALLBACK = _notice(
    "gpu_fallback",
    "warning",
    "a GPU feature failed",
    "An optional GPU feature failed its self-test, so jobs use a slower method.",
    fix=(_REPEAT_SELF_TEST,),
    check="gpu",
)

# A node's installation, settings and files

CODE_BROKEN = _local(
    "code_broken",
    "problem",
    "the installed code cannot run",
    "The installation changed while the node ran, and fails its self-test.",
    effect=_NO_JOBS_OR_RESTART,
    fix=(FixStep("Finish or repeat the installation; the node then recovers automatically."),),
    blocks_work=True,
)
CODE_CHANGED = _local(
    "code_changed",
    "warning",
    "the installed code has changed",
    "The installation changed while the node ran, and the node has not restarted yet.",
    effect="the node runs no jobs",
    fix=(FixStep("Restart the node to use the new code", ("restart",)),),
    blocks_work=True,
)
PROFILE_INVALID = _local(
    "profile_invalid",
    "warning",
    "the profile is invalid",
    "The node's profile can no longer be loaded.",
    effect="the node cannot restart",
    fix=(FixStep("Correct or restore the file."),),
    check="profile",
)
PROFILE_CHANGED = _notice(
    "profile_changed",
    "warning",
    "the profile has changed",
    "The node's profile was edited after the node started.",
    effect="the node still uses its previous settings",
    fix=(FixStep("Restart the node to load the profile", ("restart",)),),
)
SETTINGS_CONFLICT = _local(
    "settings_conflict",
    "warning",
    "conflicting settings",
    "The settings that the node uses contradict each other.",
    check="settings",
)
DIRECTORY_UNUSABLE = _local(
    "directory_unusable",
    "problem",
    "the data directory cannot be used",
    "A directory that jobs need is unwritable, or is not a directory.",
    effect=_NO_JOBS_OR_RESTART,
    blocks_work=True,
    check="data-directory",
)
FILE_UNUSABLE = _local(
    "file_unusable",
    "warning",
    "the data directory cannot be used",
    "A file that the node needs at startup is inaccessible or invalid.",
    effect="the node cannot restart",
    check="data-directory",
)
DIRECTORY_LOST = _local(
    "directory_lost",
    "problem",
    "the data directory is missing",
    "The data directory was deleted, moved or unmounted. The node exits with this error.",
)
LOCK_LOST = _local(
    "lock_lost",
    "problem",
    "another process took over the data directory",
    "Another process holds the directory's lock. The node exits with this error.",
)
RESTART_POSTPONED = _local(
    "restart_postponed",
    "warning",
    "restart is postponed",
    "A restart is due, but a fault would keep the node from starting again.",
    effect="the node restarts as soon as the fault is fixed",
)
LOG_LOST = _local(
    "log_lost",
    "warning",
    "the Raft log is damaged or incomplete",
    "A voter has no usable Raft log.",
    effect="the node does not vote",
    check="raft-log",
)
SNAPSHOT_UNREADABLE = _local(
    "snapshot_unreadable",
    "warning",
    "its snapshots cannot be read back",
    "A snapshot of the state failed verification after it was written.",
    effect="the Raft log grows until a snapshot succeeds",
    fix=(FixStep("Check the node's disk and memory", ("doctor",)),),
)
LOOP_FAILS = _local(
    "loop_fails",
    "warning",
    'the background loop "{name}" is failing',
    "A background loop has crashed, stalled or reported an error that has no kind of its own.",
    effect="it is retried automatically",
    report_after_s=TRANSIENT_S,
)

# Files, backups and alerts

FILES_MISSING = _local(
    "files_missing",
    "warning",
    "most game and model files are missing",
    "Most of the node's replicas disappeared at once, as when a disk is unmounted.",
    fix=(FixStep("Mount the disk, or copy the files back"),),
    check="replicas",
)
FILES_UNAVAILABLE = ProblemKind(
    "files_unavailable",
    "warning",
    "some files are unavailable",
    "Needed files are unavailable while an ephemeral worker is down.",
    effect="training continues without them",
    fix=(FixStep("Start {name} again, if the disk still exists"),),
    report_after_s=TRANSIENT_S,
    check="replicas",
)
FILES_LOST = ProblemKind(
    "files_lost",
    "problem",
    "some files are lost",
    "No member holds a shard or current model that the cluster needs. It clears when the files "
    "return, or when the games are retired or dropped and the models replaced.",
    effect="training continues without them",
    fix=(
        FixStep("Copy `blobs/` from a former member's disk into a node's data directory"),
        FixStep("Or set backup.to on a node, which then recovers the files from that backup"),
        FixStep("If there is no copy, run `ringrift games drop --lost`"),
    ),
    report_after_s=TRANSIENT_S,
    check="replicas",
)
BACKUP_FAILED = _local(
    "backup_failed",
    "warning",
    "backup is failing",
    "Two backups in a row failed.",
    effect="recent games and models may not be restorable",
    fix=(FixStep("Fix the cause, then retry", ("backup", "now")),),
    check="backups",
)
BACKUP_DESTINATION_LOST = _local(
    "backup_destination_lost",
    "problem",
    "backup destination lost its contents",
    "The backup destination no longer holds the earlier backups.",
    effect="backups are suspended, and the cluster cannot be restored from this destination",
    fix=(
        FixStep("Mount the original disk; backups then resume automatically."),
        FixStep(
            "If the disk is lost, start a new backup", ("backup", "now", "--accept-destination")
        ),
    ),
    check="backups",
)
BACKUP_RECOVERY_BLOCKED = _local(
    "backup_recovery_blocked",
    "problem",
    "cannot recover lost files from the backup",
    "Files have no replica, and the backup destination cannot be read.",
    effect="jobs that need these files cannot run",
    fix=(FixStep("Check the backup destination", ("backup", "now")),),
    check="backups",
)
WEBHOOK_FAILED = _local(
    "webhook_failed",
    "warning",
    "webhook delivery is failing",
    "Three deliveries in a row failed.",
    effect="notifications are queued and retried",
    fix=(FixStep("Check alerts.webhook_url and this node's outbound connections"),),
)
WEBHOOK_UNUSED = _notice(
    "webhook_unused",
    "warning",
    "its webhook is not used",
    "A non-voter has a webhook, but no voter has one.",
    effect="no notifications are sent",
    fix=(FixStep("Set alerts.webhook_url on every voter, then restart the voters"),),
)

# Work

JOBS_FAILING = _node(
    "jobs_failing",
    "problem",
    "jobs keep failing on {name}",
    "A node's last two or more jobs of one kind failed or returned invalid results.",
    report_after_s=TRANSIENT_S,
    blocks_work=True,
)
WORK_FAILED = _work(
    "work_failed",
    "problem",
    STALLED,
    "A work item has exhausted its attempts, no item of the same kind has succeeded since, and no "
    "node is retrying it. For an evaluation it is a warning at first.",
    escalate_after_s=NEGLECTED_S,
)
NOBODY_CAN = _work(
    "nobody_can",
    "problem",
    STALLED,
    "No node can run a pending item. If all nodes are draining, it is a warning at first.",
    report_after_s=60.0,
    escalate_after_s=NEGLECTED_S,
    check="workers",
)
WORK_WAITS = _work(
    "work_waits",
    "warning",
    STALLED,
    "Work has waited an hour for a slot.",
    report_after_s=60.0,
)
WORK_LATE = _work(
    "work_late",
    "problem",
    STALLED,
    "A training job or evaluation exceeds its timeout, or is due but has not been queued for four "
    "times the usual interval (10 minutes to one day). For an evaluation it is a warning.",
    report_after_s=180.0,
)
NO_GAMES = _config(
    "no_games",
    "problem",
    STALLED,
    "No games arrived for four times the usual interval, although a slot was available.",
)

# Evaluation and learning

WRONG_ANSWERS = _node(
    "wrong_answers",
    "problem",
    "{name} computes wrong answers",
    "A node failed the known-answer check, and is quarantined until it restarts and passes it.",
    effect="it gets no work, and its games, models and matches since its last pass were withdrawn",
    blocks_work=True,
)
RESULTS_DIFFER = _node(
    "results_differ",
    "warning",
    "the results of {name} differ from its peers'",
    "A node's match scores, policy entropy or game length clearly differ from its peers'. If there "
    "are only two nodes, both are named.",
    effect="a faulty node may be supplying training games and deciding promotions",
    escalate_after_s=NEGLECTED_S,
    clear_after_s=60.0,
)
NODE_QUARANTINED = _node(
    "node_quarantined",
    "problem",
    "{name} is quarantined",
    "A node gets no work because it misreported evaluation results.",
    effect="it gets no work, and its unconfirmed evaluation results were discarded",
)
TOO_FEW_EVALUATORS = ProblemKind(
    "too_few_evaluators",
    "problem",
    "candidates cannot be evaluated",
    "`promotion.consensus` is `required`, but fewer than three nodes can evaluate a candidate.",
    effect="no model is promoted",
    report_after_s=60.0,
)
PANELS_FAILING = ProblemKind(
    "panels_failing",
    "warning",
    "evaluation panels cannot finish",
    "Two evaluation panels in a row could not finish. It is a problem if `promotion.consensus` is "
    "`required`.",
    effect="promotions continue, but are uncertified",
)
SLOW_EVALUATOR = _node(
    "slow_evaluator",
    "warning",
    "evaluation panels wait for {name}",
    "Within two hours, a node delayed two or more panel stages by ten minutes in total, and played "
    "at least four times slower than the other members.",
    effect="promotions take longer",
)
NO_STRONGER = _config(
    "no_stronger",
    "warning",
    "{name} has stopped improving",
    "At least five candidates failed to beat the champion over a day.",
)
REGRESSING = _config(
    "regressing",
    "problem",
    "new models of {name} are getting worse",
    "At least three of the last five tested candidates are significantly weaker than the champion, "
    "and together the five trail it by 50 Elo or more.",
    effect="the champion is kept, but training makes no progress",
)
QUALITY_LOW = _config(
    "quality_low",
    "warning",
    "data quality is low for {name}",
    "The newest games score so low that training on them is reduced.",
    effect=_POOR_GAMES,
)
QUALITY_DROP = _config(
    "quality_drop",
    "warning",
    "data quality has dropped for {name}",
    "The newest games score much lower than the earlier games.",
    effect=_POOR_GAMES,
)

# `ringrift fleet watch`

_FLEET_STATUS = FixStep("Run `ringrift fleet status` with your inventory")
WATCH_ABSENT = ProblemKind(
    "watch_absent",
    "problem",
    "fleet watch has stopped reporting",
    "`ringrift fleet watch` ran for this cluster, but has not reported for three minutes.",
    effect="failed hosts are not restarted, and its upgrades and autoscaling have stopped",
    fix=(FixStep("Start `ringrift fleet watch` again, or retire it with its --uninstall option"),),
)
WATCH_HOST_UNMANAGED = ProblemKind(
    "watch_host_unmanaged",
    "warning",
    "fleet watch cannot manage {name}",
    "A host is unreachable over SSH, or its service does not match the inventory.",
    effect="the host is neither restarted nor upgraded",
    fix=(_FLEET_STATUS,),
    escalate_after_s=NEGLECTED_S,
)
WATCH_RESTARTED = ProblemKind(
    "watch_restarted",
    "warning",
    "fleet watch restarted {name}",
    "A hung or dead host was restarted within the last ten minutes.",
    fix=(FixStep("Look for the cause in the log of {name}"),),
)
WATCH_RESTART_FAILS = ProblemKind(
    "watch_restart_fails",
    "problem",
    "fleet watch cannot restart {name}",
    "The restart of a hung or dead host failed, or the quorum guard prevents it.",
    effect="it is tried again, up to 30 minutes apart",
    fix=(_FLEET_STATUS,),
)
WATCH_BLOCKED = ProblemKind(
    "watch_blocked",
    "warning",
    "fleet watch is waiting for another command",
    "A host needs a restart or an upgrade, but another `ringrift fleet` command holds a lock.",
    effect="no host is repaired until that command ends, or its locks expire",
    fix=(_FLEET_STATUS,),
    escalate_after_s=NEGLECTED_S,
)
WATCH_HOST_OUTDATED = ProblemKind(
    "watch_host_outdated",
    "warning",
    "fleet watch cannot upgrade {name}",
    "A host missed a rollout, and fails on the fleet's release.",
    effect="it is tried again, up to 30 minutes apart",
    fix=(_FLEET_STATUS,),
)
WATCH_UPGRADE_FAILS = ProblemKind(
    "watch_upgrade_fails",
    "warning",
    "the hosts do not run the followed branch",
    "The latest commit failed on a canary, or could not be fetched, built or rolled out.",
    fix=(FixStep("Read the log of `ringrift fleet watch`. Replace a rejected commit"),),
)
WATCH_TASK_FAILS = ProblemKind(
    "watch_task_fails",
    "warning",
    "a task of fleet watch fails: {name}",
    "The watcher cannot read its inventory, scale a pool or check the providers.",
    fix=(FixStep("Read the log of `ringrift fleet watch`"),),
    escalate_after_s=NEGLECTED_S,
)

KINDS = {kind.code: kind for kind in tuple(globals().values()) if isinstance(kind, ProblemKind)}
"""Every kind above, by code."""
_EXTERNAL = ProblemKind("", "warning", "", "", local=True)


def get_kind(code: str) -> ProblemKind:
    """Return a catalog row. Kinds from a newer release or a fleet report get the default policy."""
    return KINDS.get(code, _EXTERNAL)
