"""Save the voters' addresses, which a restarted node needs before it has the cluster state."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import msgspec

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.writing import write_private_file
from ringrift.cluster.state.state import ClusterState
from ringrift.node.net.joining import voter_addresses
from ringrift.node.runtime.loops import LoopReporter
from ringrift.settings.directory import Identity, NodePaths, PathError
from ringrift.settings.location.join_addresses import load_join_addresses
from ringrift.wire.decoding import json_decoder
from ringrift.wire.join import Place

SYNC_INTERVAL_S = 2.0

Seeds = dict[str, tuple[Place, ...]]


def load_seeds(paths: NodePaths) -> Seeds:
    """Return the saved voter addresses, if any. Raises `PathError`."""
    try:
        return json_decoder(Seeds).decode(paths.seeds.read_bytes())
    except FileNotFoundError:
        return {}
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise PathError(
            f"{paths.seeds} is damaged ({error}); restore it from a backup, or write "
            '{"VOTER": [["HOST", PORT]]} into it'
        ) from error


def save_seeds(paths: NodePaths, seeds: Seeds) -> None:
    """Replace the saved voter addresses. Raises `OSError`."""
    write_private_file(paths.seeds, msgspec.json.encode(seeds))


@dataclass(frozen=True, slots=True)
class SeedKeeper:
    """Keeps the saved addresses current, and passes each change to `on_change`.

    `on_join_addresses` receives the addresses that `ringrift join` saved, at the start and while
    there is no leader.
    """

    paths: NodePaths
    identity: Identity
    state: Callable[[], ClusterState]
    has_leader: Callable[[], bool]
    on_change: Callable[[Seeds], None]
    clock: Clock
    blocking: BlockingRunner
    on_join_addresses: Callable[[Sequence[Place]], None]

    async def run(self, reporter: LoopReporter) -> None:
        """Synchronize the file with the state until cancelled."""
        reporter.ready()
        known: Seeds = {}
        joined = None
        while True:
            try:
                if joined is None or not self.has_leader():
                    joined = await self.blocking(partial(load_join_addresses, self.paths))
                    self.on_join_addresses(joined)
                seeds = await self._synchronize(known)
            except (OSError, PathError) as error:  # The environment monitor raises the problem.
                reporter.report(reason=f"cannot update the voters' addresses: {error}")
            else:
                if seeds != known:
                    known = seeds
                    self.on_change(seeds)
                reporter.report({"voters": len(known)})
            await self.clock.sleep(SYNC_INTERVAL_S)

    async def _synchronize(self, known: Seeds) -> Seeds:
        state = self.state()
        row = state.members.rows.get(self.identity.node_id)
        # A state without this boot is still being replayed, and its voters may be long gone.
        if row is None or row.boot != self.identity.boot or not self.has_leader():
            # `ringrift join` may have saved newer addresses.
            return await self.blocking(partial(load_seeds, self.paths))
        seeds = voter_addresses(state) or known
        if seeds != known:
            await self.blocking(partial(save_seeds, self.paths, seeds))
        return seeds
