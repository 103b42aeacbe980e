"""Select the node that a command connects to."""

from collections.abc import Generator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.shared.options import DataDirectory, NodeProfile
from ringrift.cli.shared.output import print_note, warn
from ringrift.settings.location.locate import Need

if TYPE_CHECKING:
    from ringrift.client import Address, Client
    from ringrift.registry.connection.failover import NodeConnection
    from ringrift.registry.registry import ModelRegistry


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class Target:
    """The node to connect to: local by data directory or loopback URL, or remote over HTTPS."""

    profile: NodeProfile = None
    data: DataDirectory = None
    url: Annotated[
        str | None,
        Parameter(
            help="Node URL. https://HOST:8775 uses the credentials in --data; "
            "http://127.0.0.1:PORT is read-only. Default: the local node or, for an operator or "
            "viewer, the address shown by `ringrift remote`."
        ),
    ] = None

    def locate(self, need: Need = Need.ACCESS) -> list[Address]:
        """Return the preferred address, followed by the failover candidates."""
        from ringrift.registry.connection.addresses import locate_addresses

        return locate_addresses(self.profile, self.data, self.url, warn, need)

    def create_connection(self, need: Need = Need.ACCESS) -> NodeConnection:
        """Return an unopened connection, which the caller must close."""
        from ringrift.registry.connection.failover import NodeConnection

        return NodeConnection(self.locate(need), warn, probe=self.url is None)


LOCAL_NODE = Target()


@contextmanager
def open_connection(target: Target, need: Need = Need.CONNECTION) -> Generator[NodeConnection]:
    """Yield a connection that fails over between requests."""
    with closing(target.create_connection(need)) as connection:
        yield connection
    if target.url is not None:
        from ringrift.registry.connection.addresses import remember_address

        remember_address(connection.addresses[0])


@contextmanager
def open_client(target: Target) -> Generator[Client]:
    """Yield a client that stays with one node."""
    with open_connection(target) as connection:
        yield connection.connect()


def open_registry(target: Target, need: Need = Need.ACCESS) -> ModelRegistry:
    """Open the target's models and games. The node is contacted only if the registry needs it."""
    from ringrift.registry.registry import ModelRegistry

    def report_stopped(data: Path) -> None:
        print_note(f"The node is not running; reading {data}.")

    return ModelRegistry(
        partial(target.locate, need),
        on_stopped=report_stopped,
        warn=warn,
        failover=target.url is None,
    )
