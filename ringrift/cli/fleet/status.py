"""`ringrift fleet status`: show each host's service and node, as seen over SSH.

ringrift fleet status
"""

from ringrift.cli.fleet.hosts import DEFAULT_INVENTORY, RUNTIME, InventoryFile
from ringrift.cli.shared.options import AsJson
from ringrift.cli.shared.output import print_json, print_note
from ringrift.deploy.inventory_file import load_inventory
from ringrift.deploy.ssh import open_fleet
from ringrift.deploy.status import read_fleet_status
from ringrift.present.fleet_hosts import format_status


def status(inventory: InventoryFile = DEFAULT_INVENTORY, *, as_json: AsJson = False) -> None:
    """Show the service, readiness and release of each host, and the members that no host runs.

    Uses SSH, so it works when nodes do not respond. Exits 1 if a node is not ready, the releases
    are mixed, a voter is not in the inventory, or the cluster tolerates fewer failures than the
    inventory implies.
    """
    loaded = load_inventory(inventory, print_note)
    with open_fleet(loaded.hosts, RUNTIME) as fleet:
        result = read_fleet_status(fleet, loaded)
    if as_json:
        print_json(result)
    else:
        print(*format_status(result), sep="\n")
    if not result.ok:
        raise SystemExit(1)
