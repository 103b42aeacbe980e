"""The top-level commands and their help, available without importing their modules."""

from typing import Final, NamedTuple


class Command(NamedTuple):
    """A top-level command or command group.

    Attributes:
        name: The name on the command line.
        target: The implementation as `module:attribute`, relative to `ringrift.cli`.
        summary: One line for `ringrift --help`.
        details: Further text for the command's own help.
    """

    name: str
    target: str
    summary: str
    details: str = ""

    @property
    def help(self) -> str:
        """The full help text."""
        return f"{self.summary}\n\n{self.details}".rstrip()


COMMAND_GROUPS: Final = {
    "Get started": (
        Command(
            "up",
            "up:up",
            "Start a node and open its dashboard.",
            "Creates a standalone node if needed, or joins a cluster if a token is given. Without "
            "a terminal or with TERM=dumb, prints progress as plain text. Ctrl-C stops the node "
            "after its jobs save their results; run the command again to resume. If a node is "
            "already running in the data directory, attaches to it and leaves it running.",
        ),
        Command(
            "play",
            "engine:play",
            "Play or watch a game in the terminal.",
            "Without a terminal, reads commands line by line. Enter ? to list them.",
        ),
        Command(
            "serve",
            "serve:serve",
            "Serve a model's moves over HTTP for game servers.",
            "Follows promotions and rollbacks without a restart, and keeps serving while the node "
            "is down. Listens on loopback unless --host is set, which requires a token. Ctrl-C or "
            "SIGTERM finishes accepted requests first.",
        ),
        Command(
            "doctor",
            "doctor:doctor",
            "Diagnose a machine and its cluster, and suggest fixes.",
            "Exits 1 if a check or repair fails. Repairs nothing without --fix. The first run "
            "compiles the game engine, which takes about two minutes.",
        ),
        Command(
            "completion",
            "completion:completion",
            "Print a completion script for bash, zsh or fish.",
            "Save the script where your shell loads completions, and again after an upgrade.",
        ),
    ),
    "Set up a cluster": (
        Command(
            "init",
            "join:init",
            "Create a cluster with this machine as its first voter.",
            "Writes the root key and prints the next steps. A stopped standalone node is converted "
            "and keeps its games and models. For a single machine, `ringrift up` is enough.",
        ),
        Command("token", "tokens:app", "Create, list and revoke join tokens."),
        Command(
            "join",
            "join:join",
            "Join a cluster as a node, operator or viewer.",
            "Reads the token from an argument, a file, standard input or RINGRIFT_JOIN_TOKEN. "
            "Exits 0 if already a member of that cluster. To start a node afterwards, run "
            "`ringrift node`.",
        ),
        Command(
            "node",
            "up:node",
            "Run a node in the foreground, without the dashboard.",
            "With --join-file or RINGRIFT_JOIN_TOKEN, first joins the cluster if needed, retrying "
            "while it is unreachable. Otherwise an empty data directory becomes a standalone node. "
            "A sentinel process restarts the node if it crashes or hangs. Ctrl-C or SIGTERM stops "
            "it after its jobs save their results.",
        ),
        Command(
            "stop",
            "stop:stop",
            "Stop the node on this machine.",
            "Running jobs save their results, and the sentinel exits instead of restarting the "
            "node. Exits 0 if the node is already stopped.",
        ),
        Command(
            "service",
            "service:app",
            "Run the node under systemd or launchd, so that it starts at boot.",
        ),
        Command(
            "remote",
            "remote:app",
            "Show or change the node that an operator or viewer connects to.",
            "Without --url, commands use the last address that worked. If that node is "
            "unavailable, they try the cluster's other nodes.",
        ),
        Command("profile", "profile:app", "List, show, validate and create machine profiles."),
    ),
    "Monitor": (
        Command(
            "tui",
            "dashboard:tui",
            "Open the dashboard for a running node.",
            "Quitting the dashboard does not stop the node.",
        ),
        Command(
            "status",
            "status:status",
            "Show health, throughput, problems and work on one screen.",
            "The last line counts anything that did not fit.",
        ),
        Command(
            "health",
            "health:health",
            "Show cluster health, problems and suggested fixes.",
            "Exits 1 if there is a problem, there is no leader or health is not known yet. "
            "Warnings exit 0.",
        ),
        Command("members", "status:members", "List cluster members."),
        Command("events", "status:events", "Show or follow events."),
        Command(
            "logs",
            "logs:logs",
            "Show or follow the log of any node or job.",
            "Requires the node's Unix socket or the operator role. If the local node is stopped, "
            "reads its log files. With --job, --follow ends when the work item has finished.",
        ),
        Command(
            "debug",
            "debug:debug",
            "Write a support archive without secrets.",
            "Collects versions, status, settings, diagnostics and logs. Works with --url, and when "
            "the node is stopped. The archive's manifest lists anything that could not be "
            "collected.",
        ),
        Command("audit", "status:audit", "Show the audit log of cluster changes."),
    ),
    "Control training": (
        Command("config", "config:app", "Show and change cluster settings."),
        Command("feedback", "feedback:app", "Show, enable or disable training feedback loops."),
        Command("work", "work:work", "List, inspect, add, cancel and retry work items."),
        Command(
            "pause",
            "work:pause",
            "Stop queueing work for a game configuration.",
            "Running jobs finish normally.",
        ),
        Command("resume", "work:resume", "Resume a paused game configuration."),
        Command(
            "promote",
            "models:promote",
            "Promote a model without evaluating it.",
            "Self-play and training continue from it. `ringrift rollback` undoes this.",
        ),
        Command(
            "rollback",
            "models:rollback",
            "Undo the latest promotion.",
            "Rejects the champion and its descendants, and cancels jobs that use them. Self-play "
            "and training continue from the previous champion. To undo a rollback, promote the "
            "model again.",
        ),
    ),
    "Manage nodes": (
        Command("fleet", "fleet:app", "Deploy, upgrade and scale the machines of a cluster."),
        Command(
            "drain",
            "nodes:drain",
            "Stop a node's jobs and prevent it from claiming work.",
            "Waits until the jobs have submitted their results and the node's files are "
            "replicated. Ctrl-C stops waiting but does not cancel the drain.",
        ),
        Command("undrain", "nodes:undrain", "Allow a drained node to claim work again."),
        Command("restart", "nodes:restart", "Restart a node gracefully."),
        Command("circuits", "health:circuits", "List or reset any node's circuit breakers."),
        Command(
            "operator", "operator:operator", "Manage voters, roles, timing and disaster recovery."
        ),
    ),
    "Manage data": (
        Command(
            "import",
            "imports:import_files",
            "Import games and models from shards, databases or records.",
            "Run it on a machine with a running node, or use --dry-run. Accepts shards, models, "
            "game records, the SQLite and JSONL files of the RingRift AI service, and directories "
            "of these. Every game is replayed, games that the cluster already has are skipped, and "
            "an interrupted import resumes. A model becomes a candidate, and keeps its optimizer "
            "state if that is imported with it. Exits 2 if a file is unusable and 1 if retrying "
            "may help; the other files are still imported.",
        ),
        Command(
            "models",
            "models:app",
            "List, inspect and export trained models.",
            "Every command names a model in the same way: champion, latest, builtin, a generation "
            "(12, or gen1234 from four digits), a hash prefix of at least four digits, or a file. "
            "To select a game configuration, write hex8_2p:champion.",
        ),
        Command("games", "games:app", "List and export games, or drop them from training."),
        Command("backup", "backup:app", "Run, monitor, list and verify backups."),
        Command(
            "restore",
            "restore:restore_backup",
            "Restore cluster state, games and models from a backup.",
            "Creates a new cluster with this node as its only voter. Requires --root, unless the "
            "backup is from a standalone node. If interrupted, run it again to resume.",
        ),
    ),
    "Experiment and test": (
        Command(
            "learn",
            "learn:learn",
            "Train one game configuration on this machine.",
            "Runs its own standalone node. Starts from random weights, or resumes the run in "
            "--out. Ctrl-C stops it and saves unfinished games for the next run.",
        ),
        Command(
            "selfplay",
            "selfplay:selfplay",
            "Generate self-play games without a node.",
            "Ctrl-C or SIGTERM saves both finished and unfinished games; run it again with the "
            "same --out to resume. The first run compiles the game engine, which takes about two "
            "minutes.",
        ),
        Command(
            "match",
            "match:match",
            "Evaluate a model against baselines or other models.",
            "Plays a fixed number of games and prints each score with a 95% confidence interval.",
        ),
        Command("results", "match:app", "Summarize or verify saved match results."),
        Command("engine", "engine:app", "Verify or benchmark the game engine, or show a position."),
        Command(
            "sim",
            "sim:sim",
            "Simulate clusters with injected faults and check invariants.",
            "Exits 1 if an invariant is violated or fault coverage is insufficient. `ringrift sim "
            "--replay SEED --nodes 5` prints the trace of one seed.",
        ),
    ),
}
COMMANDS: Final = tuple(command for group in COMMAND_GROUPS.values() for command in group)
