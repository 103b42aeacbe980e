"""A real node to check the manual against."""

import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.node.process import NodeProcess
from tests.support.node.process_cluster import SETTINGS, ringrift


class DocumentedNode(NodeProcess):
    """A voter that runs no jobs and has every listener enabled on loopback."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        with socket.create_server(("127.0.0.1", 0)) as unused:
            self.probe_port: int = unused.getsockname()[1]
        probes = f'probe_listen = "127.0.0.1"\nprobe_port = {self.probe_port - self.offset}\n'
        settings = SETTINGS.replace("slots = 2", "kinds = []")
        self.profile.write_text(f"{settings}[http]\n{probes}")


@pytest.fixture(scope="module")
def node() -> Iterator[DocumentedNode]:
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        node = DocumentedNode(Path(directory))
        options = ("--data", node.data, "--profile", node.profile, "--timing", "local")
        ringrift("init", *options, "--name", "voter", "--root", Path(directory) / "root.pem")
        with node.client, node.running("ringrift.node.lifecycle.sentinel"):
            node.until(lambda status: status.readiness == "ready" and bool(status.configs))
            yield node
