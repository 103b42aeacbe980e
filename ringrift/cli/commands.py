"""The top-level commands, available without importing their modules."""

from typing import Final, NamedTuple


class Command(NamedTuple):
    """A top-level command or command group.

    Attributes:
        name: The name on the command line.
        target: The implementation as `module:attribute`, relative to `ringrift.cli`.
        summary: One line for `ringrift --help`. The command's own help is its docstring.
    """

    name: str
    target: str
    summary: str


COMMAND_GROUPS: Final = {
    "Get started": (
        Command("up", "up:up", "Start a node and open its dashboard."),
        Command("play", "play:play", "Play or watch a game in the terminal."),
        Command("serve", "serve:serve", "Serve a model's moves over HTTP for game servers."),
        Command(
            "doctor", "doctor:doctor", "Diagnose a machine and its cluster, and suggest fixes."
        ),
        Command(
            "completion",
            "completion:completion",
            "Print a completion script for bash, zsh or fish.",
        ),
    ),
    "Set up a cluster": (
        Command("init", "join:init", "Create a cluster with this machine as its first voter."),
        Command("token", "tokens:app", "Create, list and revoke join tokens."),
        Command("join", "join:join", "Join a cluster as a node, operator or viewer."),
        Command("admit", "admit:admit", "Admit a machine that asks to join, or list the requests."),
        Command("leave", "leave:leave", "Remove this machine from its cluster, or undo `init`."),
        Command("node", "node:node", "Run a node in the foreground, without the dashboard."),
        Command("stop", "stop:stop", "Stop the node on this machine."),
        Command(
            "service",
            "service:app",
            "Run the node or the move server under systemd or launchd.",
        ),
        Command(
            "remote",
            "remote:app",
            "Show or change the node that an operator or viewer connects to.",
        ),
        Command("profile", "profile:app", "List, show, validate and create machine profiles."),
    ),
    "Monitor": (
        Command("tui", "dashboard:tui", "Open the dashboard for a running node."),
        Command(
            "status", "status:status", "Show health, throughput, problems and work on one screen."
        ),
        Command("health", "health:health", "Show cluster health, problems and suggested fixes."),
        Command("members", "status:members", "List cluster members."),
        Command("events", "status:events", "Show or follow events."),
        Command("logs", "logs:logs", "Show or follow the log of any node or job."),
        Command("debug", "debug:debug", "Write a support archive without secrets."),
        Command("audit", "status:audit", "Show the audit log of cluster changes."),
    ),
    "Control training": (
        Command("config", "config:app", "Show and change cluster settings."),
        Command("feedback", "feedback:app", "Show, enable or disable training feedback loops."),
        Command("work", "work:work", "List, inspect, add, cancel and retry work items."),
        Command("pause", "work:pause", "Stop queueing work for a game configuration."),
        Command("resume", "work:resume", "Resume a paused game configuration."),
        Command("promote", "models:promote", "Promote a model without evaluating it."),
        Command("rollback", "models:rollback", "Undo the latest promotion."),
    ),
    "Manage nodes": (
        Command("fleet", "fleet:app", "Deploy, upgrade and scale the machines of a cluster."),
        Command("drain", "nodes:drain", "Stop a node's jobs and prevent it from claiming work."),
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
        ),
        Command("models", "models:app", "List, inspect and export trained models."),
        Command("games", "games:app", "List and export games, or drop them from training."),
        Command("backup", "backup:app", "Run, monitor, list and verify backups."),
        Command(
            "restore",
            "restore:restore_backup",
            "Restore cluster state, games and models from a backup.",
        ),
    ),
    "Experiment and test": (
        Command(
            "experiment",
            "experiment:experiment",
            "Test whether a change of settings trains a stronger model.",
        ),
        Command("learn", "learn:learn", "Train one game configuration on this machine."),
        Command("selfplay", "selfplay:selfplay", "Generate self-play games without a node."),
        Command(
            "match", "match:match", "Evaluate a model against baselines, models or a move server."
        ),
        Command("results", "results:app", "Summarize or verify saved match results."),
        Command("curves", "curves:curves", "Write learning curves for TensorBoard."),
        Command("engine", "engine:app", "Verify or benchmark the game engine, or show a position."),
        Command("sim", "sim:sim", "Simulate clusters with injected faults and check invariants."),
    ),
}
COMMANDS: Final = tuple(command for group in COMMAND_GROUPS.values() for command in group)
