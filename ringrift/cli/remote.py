"""`ringrift remote`: show or change the node that an operator or viewer connects to."""

from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from ringrift.cli.shared.target import (
    DEFAULT_PROFILE,
    AsJson,
    DataDirectory,
    Profile,
    Target,
    fail,
    open_client,
    print_json,
    resolve_directory,
    resolve_known_urls,
)
from ringrift.connection.addresses import is_user_directory
from ringrift.present.table import format_fields

app = App(name="remote")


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
    from ringrift.node.lifecycle.known_nodes import save_urls

    if not url.startswith("https://"):
        fail(f"Invalid address {url!r}: expected https://HOST:8775", 2)
    directory = _resolve_user_directory(profile, data)
    with open_client(Target(profile, directory, url)) as client:
        status = client.status()
    try:
        save_urls(directory, str(client.address), status)
    except OSError as error:
        fail(f"Cannot save the address in {directory}: {error.strerror}", 1)
    _print_addresses(directory, as_json)


def _resolve_user_directory(profile: str, data: Path | None) -> Path:
    directory = resolve_directory(profile, data, remote=True)
    if not is_user_directory(directory):
        fail(
            f"{directory} holds no operator or viewer credentials. Create a token on a voter with "
            "`ringrift token create --role operator`, then run `ringrift join TOKEN` here",
            2,
        )
    return directory


def _print_addresses(directory: Path, as_json: bool) -> None:
    url, *failover = resolve_known_urls(directory)
    if as_json:
        print_json({"url": url, "failover": failover, "data": str(directory)})
        return
    fields = [
        ("Address", url),
        *(("" if number else "Failover", each) for number, each in enumerate(failover)),
        ("Credentials", str(directory)),
    ]
    print("\n".join(format_fields(fields)))
