"""Pass a state through everything that reads it: snapshots, views and controllers."""

import copy
import random

import msgspec

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.game_stats import GameStatsCache
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.node.api.work_views import build_work_detail
from ringrift.node.controllers import ControlContext, build_controllers, create_lease_table
from ringrift.node.health.problems import ProblemTracker
from ringrift.settings.schema import PipelineSettings, Settings
from ringrift.wire.views import ModelsView
from tests.support.cluster.state.cluster import CLUSTER_ID, Ledger
from tests.support.node.api.views import PROCESS, build_status_view, make_observation

SETTINGS = Settings(
    profile="test", pipeline=PipelineSettings(evaluation_share=1.0, min_new_samples=100)
)
"""Settings with which the training and rating controllers plan work from little data."""
NOW_MS = 10_000


def reload(state: ClusterState) -> ClusterState:
    """Return a copy of the state that was loaded from its snapshot."""
    loader = Loader(CLUSTER_ID)
    for chunk in state.snapshot(CLUSTER_ID):
        loader.feed(chunk)
    loaded = ClusterState.from_snapshot(loader)
    assert loaded.digest() == state.digest()
    return loaded


def send_to_client(view: msgspec.Struct) -> None:
    msgspec.json.decode(msgspec.json.encode(view), type=type(view))


def display(state: ClusterState) -> ModelsView:
    """Build the views of the state, decode them as a client does, and return the ratings."""
    models = build_models_view(snapshot_registry(state, {}), NOW_MS)
    observed = copy.copy(make_observation())
    object.__setattr__(observed, "game_stats", GameStatsCache().summarize(state))
    problems = ProblemTracker().update(state, observed, 0)
    send_to_client(models)
    send_to_client(build_status_view(state, models, PROCESS, observed, problems))
    for item in state.work.rows.values():
        send_to_client(build_work_detail(state, observed, item, ()))
    return models


def consume(ledger: Ledger, session: int = 1) -> None:
    """Reload and display the state, then apply the commands of every controller."""
    state = ledger.state
    reload(state)
    models = display(state)
    context = ControlContext(
        state=state,
        profile=SETTINGS,
        term=1,
        now=0,
        now_ms=NOW_MS,
        unreachable=frozenset,
        blocked_nodes=lambda kind: frozenset(),
        blocked_slots=dict,
        models=models,
        shares=lambda: ShareAllocator().compute(state, SETTINGS.pipeline, models, NOW_MS),
        is_recovering_files=bool,
    )
    for controller in build_controllers(SETTINGS, create_lease_table(SETTINGS), random.Random(0)):
        for command in controller.decide(context):
            ledger.do(command, session)
    reload(state)
