"""`ringrift fleet`: manage the machines of a cluster.

Each subcommand is imported only when it is used.
"""

from typing import Final

from cyclopts import App

from ringrift.cli.commands import Command

SUBCOMMANDS: Final = (
    Command(
        "deploy",
        "fleet.deploy:deploy",
        "Install ringrift over SSH and run the hosts as one cluster.",
        "Creates the cluster if needed, joins new hosts, installs their services and applies "
        "changed settings. A second run changes nothing. Exits 1 if a host failed or is "
        "unreachable; the other hosts are still deployed.",
    ),
    Command(
        "status",
        "fleet.status:status",
        "Show the service, readiness and release of each host.",
        "Uses SSH, so it works when nodes do not respond. Exits 1 unless every node is ready.",
    ),
    Command(
        "restart",
        "fleet.upgrade:restart",
        "Restart or start services over SSH.",
        "Restarts one host at a time, and stops before a restart that would lose the quorum.",
    ),
    Command(
        "upgrade",
        "fleet.upgrade:upgrade",
        "Upgrade all hosts without losing the quorum.",
        "Installs side by side, then restarts a canary, the workers, the followers and the leader. "
        "A node that does not become ready is switched back, and the upgrade stops. Run the "
        "command again to resume. The state format is held until `ringrift fleet finalize`.",
    ),
    Command(
        "finalize",
        "fleet.upgrade:finalize",
        "End an upgrade by adopting the newest state format.",
        "Releases that do not support that format can no longer run in the cluster.",
    ),
    Command(
        "scale",
        "fleet.scale:scale",
        "Keep a pool of Slurm or dstack workers at a target size within a budget.",
        "Only shows the plan unless --apply is given. Workers keep running when the command "
        "exits, until their time limit. Exits 1 if a request in the last round failed.",
    ),
    Command(
        "providers",
        "fleet.providers:providers",
        "Compare RunPod, Lambda, Vast and Tailscale with the cluster's members.",
        "Checks each provider whose key is in RUNPOD_API_KEY, LAMBDA_API_KEY or VAST_API_KEY, or "
        "in a file named by the same variable with _FILE appended. Changes nothing at a provider. "
        "Exits 1 if there is a finding or the cluster is unavailable.",
    ),
)

app = App(name="fleet")
for command in SUBCOMMANDS:
    app.command(f"ringrift.cli.{command.target}", name=command.name, help=command.help)
