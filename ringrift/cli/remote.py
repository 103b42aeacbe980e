"""`ringrift remote`: show or change the node that an operator or viewer connects to.

ringrift remote
ringrift remote set https://gpu-1:8775
"""

from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, DataDirectory, Profile
from ringrift.cli.shared.output import print_json, warn
from ringrift.cli.shared.target import Target, open_client
from ringrift.present.table import format_fields
from ringrift.registry.connection.addresses import is_user_directory
from ringrift.settings.location.locate import Need, locate_usable
from ringrift.settings.location.paths import DEFAULT_PROFILE

app = App(
    name="remote",
    help="Show or change the node that an operator or viewer connects to.\n\n"
    "Without --url, commands use the last address that worked. If that node is unavailable, they "
    "try the cluster's other nodes.",
)


@app.default
def show(
    *, profile: Profile = DEFAULT_PROFILE, data: DataDirectory = None, as_json: AsJson = False
) -> None:
    """Show the address that commands use without --url, and the failover addresses."""
    _print_addresses(_resolve_user_directory(profile, data), as_json)


@app.command(name="set")
def set_address(
    url: Annotated[str, Parameter(help="A node's peer port, as https://HOST:8775.")],
    /,
    *,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Check that a node responds at this address, then use it by default."""
    from ringrift.client.known_nodes import save_urls

    if not url.startswith("https://"):
        raise UserError(f"Invalid address {url!r}: expected https://HOST:8775")
    directory = _resolve_user_directory(profile, data)
    with open_client(Target(profile, directory, url)) as client:
        status = client.status()
    try:
        save_urls(directory, str(client.address), status)
    except OSError as error:
        raise UserError(
            f"Cannot save the address in {directory}: {error.strerror}", exit_code=1
        ) from error
    _print_addresses(directory, as_json)


def _resolve_user_directory(profile: str, data: Path | None) -> Path:
    directory = locate_usable(profile, data, warn, Need.CREDENTIALS)
    if not is_user_directory(directory):
        raise UserError(
            f"{directory} holds no operator or viewer credentials. Create a token on a voter with "
            "`ringrift token create --role operator`, then run `ringrift join TOKEN` here"
        )
    return directory


def _print_addresses(directory: Path, as_json: bool) -> None:
    from ringrift.client.local import load_known_urls

    url, *failover = load_known_urls(directory)
    if as_json:
        print_json({"url": url, "failover": failover, "data": str(directory)})
        return
    fields = [
        ("Address", url),
        *(("" if number else "Failover", each) for number, each in enumerate(failover)),
        ("Credentials", str(directory)),
    ]
    print("\n".join(format_fields(fields)))
