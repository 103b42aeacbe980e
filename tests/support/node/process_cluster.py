"""Run a three-voter cluster as real processes with fake jobs."""

import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ringrift.wire.actions import CreateToken
from ringrift.wire.views import StatusView
from tests.support.cli import ringrift as run_cli
from tests.support.node.process import PROFILE, NodeProcess, wait_for_all

NAMES = ("first", "second", "third")
SETTINGS = PROFILE.replace('name = "tester"', 'name = ""')
SETTINGS += '[discovery]\nmdns = false\ntailscale = false\n[peers]\nlisten = "127.0.0.1"\n'
# Use larger shards and longer jobs to reduce replication and process startup overhead.
for old, new in (
    ("'0.5'", "'2'"),
    ("games_per_shard = 4", "games_per_shard = 16"),
    ("games_per_item = 16", "games_per_item = 32"),
):
    SETTINGS = SETTINGS.replace(old, new)


def ringrift(*arguments: str | Path) -> str:
    done = run_cli(*arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


class Cluster:
    """Three voters and any `workers`, each running under a sentinel."""

    def __init__(self, directory: Path, stack: ExitStack, workers: tuple[str, ...] = ()) -> None:
        self.sites: dict[str, NodeProcess] = {}
        self.stack = stack
        for name in (*NAMES, *workers):
            (directory / name).mkdir()
            site = self.sites[name] = NodeProcess(directory / name)
            site.profile.write_text(SETTINGS)

    def found(self) -> None:
        first = self.sites["first"]
        flags = ("--data", first.data, "--profile", first.profile)
        ringrift("init", *flags, "--name", "first", "--timing", "local", "--root", self._root)
        self.start("first")
        first.until(lambda s: s.leader_id == s.node_id)
        for name, site in list(self.sites.items())[1:]:
            role = "voter" if name in NAMES else "node"
            token = first.act(CreateToken(role=role, lifetime_s=600)).token
            assert token is not None
            ringrift("join", token, "--name", name, "--data", site.data, "--profile", site.profile)
            self.start(name)

    @property
    def _root(self) -> Path:
        return self.sites["first"].profile.parent / "root.pem"

    def start(self, name: str) -> None:
        self.stack.enter_context(self.sites[name].running("ringrift.node.lifecycle.sentinel"))

    def until(self, predicate: Callable[[dict[str, StatusView]], bool]) -> dict[str, StatusView]:
        """Poll until all nodes respond and their statuses satisfy `predicate`."""

        def by_name(statuses: list[StatusView]) -> dict[str, StatusView]:
            return dict(zip(self.sites, statuses, strict=True))

        return by_name(wait_for_all(self.sites.values(), lambda found: predicate(by_name(found))))


@contextmanager
def cluster(workers: tuple[str, ...] = ()) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, ExitStack() as stack:
        subject = Cluster(Path(directory), stack, workers)
        try:
            yield subject
        finally:
            for site in subject.sites.values():
                site.client.close()


def is_converged(statuses: dict[str, StatusView]) -> bool:
    """Return whether all three nodes vote, agree on the leader and are connected."""
    leaders = {status.leader_id for status in statuses.values()}
    return (
        len(leaders) == 1
        and leaders <= {status.node_id for status in statuses.values()}
        and all(len(status.voters) == 3 for status in statuses.values())
        and all(status.alive_peers == 2 for status in statuses.values())
    )


def find_leader(statuses: dict[str, StatusView]) -> str:
    return next(name for name, status in statuses.items() if status.node_id == status.leader_id)
