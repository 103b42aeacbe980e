"""Make the starting model the champion of a new run."""

from contextlib import ExitStack, suppress
from functools import partial

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.base.clock import Clock
from ringrift.cluster.state.commands import ImportNetwork
from ringrift.node.lifecycle.bootstrap import bootstrap
from ringrift.node.lifecycle.options import Options
from ringrift.node.lifecycle.restarts import EXIT_STOPPED
from ringrift.node.node import Node
from ringrift.node.services.duplicates import has_joined
from ringrift.ops.learn.directory import RunDirectory
from ringrift.ops.learn.start_model import StartModel
from ringrift.settings.directory import NodePaths
from ringrift.settings.schema import Settings
from ringrift.train.base.header import has_lookahead, read_architecture, read_lookahead_version
from ringrift.wire.actions import SetChampion

POLL_INTERVAL_S = 0.05
SOURCE = "learn --from"
REASON = "the run starts from this model"


async def import_start_model(
    directory: RunDirectory, start: StartModel, settings: Settings, clock: Clock
) -> None:
    """Import the model if its files are still waiting, and then delete them.

    The node runs without jobs meanwhile, because its first self-play would be planned for random
    weights.
    """
    if not (directory.start_files / start.sha256).exists():
        return
    paths = NodePaths(directory.path)
    idle = replace(settings, worker=replace(settings.worker, kinds=()))
    with ExitStack() as stack:
        node = Node(await bootstrap(Options(idle, paths, embedded=True), stack, clock))
        await node.run(partial(_import_and_stop, node, directory, start))


async def _import_and_stop(node: Node, directory: RunDirectory, start: StartModel) -> None:
    context = node.context
    while not _is_ready(node, start.config):
        await context.clock.sleep(POLL_INTERVAL_S)
    if context.state().configs.rows[start.config].champion is None:
        await _import(node, directory, start)
    while context.state().configs.rows[start.config].generator is None:
        await context.clock.sleep(POLL_INTERVAL_S)
    for sha256 in filter(None, (start.sha256, start.state)):
        (directory.start_files / sha256).unlink(missing_ok=True)
    with suppress(OSError):  # The directory may also hold the user's files.
        directory.start_files.rmdir()
    context.exit.request(EXIT_STOPPED, "the starting model is imported")


def _is_ready(node: Node, config: str) -> bool:
    state = node.context.state()
    is_current = has_joined(state, node.context.me, node.context.boot)
    return is_current and state.features.is_newest and config in state.configs.rows


async def _import(node: Node, directory: RunDirectory, start: StartModel) -> None:
    context = node.context
    for sha256 in filter(None, (start.sha256, start.state)):
        await context.blocking(partial(context.blobs.copy, directory.start_files / sha256, sha256))
    path = context.blobs.path(start.sha256)
    if start.sha256 not in context.state().models.rows:
        command = ImportNetwork(
            config=start.config,
            model=start.sha256,
            bytes=path.stat().st_size,
            parent=start.parent,
            state=start.state,
            source=SOURCE,
            outlook=has_lookahead(path) or UNSET,
            architecture=read_architecture(path) or UNSET,
            lookahead_version=2 if read_lookahead_version(path) == 2 else UNSET,
            earlier_games=UNSET if start.games is None else start.games,
            by=context.me,
        )
        await context.propose(command)
    await node.actions.act(SetChampion(start.config, start.sha256, REASON))
