"""Builders and fakes for tests of status views."""

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.state import commands as c
from ringrift.node.api.views import ProcessInfo, build_status_view
from ringrift.node.health.observed import Observation
from ringrift.wire.peer import SoftState
from ringrift.wire.views import LoopView, ModelsView, ProgressView, StatusView
from tests.support.cluster.state.cluster import CONFIG, Ledger

PROCESS = ProcessInfo("c" * 32, "n", "tester", "1", "laptop", 42)


class FakeHistory:
    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        return 4_000 if event == "NEW_GAMES_AVAILABLE" else None


def make_observation(
    progress: dict[tuple[int, int], ProgressView] | None = None,
    loops: tuple[LoopView, ...] = (),
) -> Observation:
    return Observation(
        me="n",
        now_ms=10_000,
        uptime_s=5.0,
        leader_id="n",
        term=1,
        commit_index=9,
        applied_index=9,
        applied_age_s=None,
        loops=loops,
        local=SoftState(slots=2, slots_busy=1),
        progress=progress or {},
        history=FakeHistory(),
    )


def make_status(ledger: Ledger, observation: Observation | None = None) -> StatusView:
    models = build_models_view(snapshot_registry(ledger.state, {}), 10_000)
    return build_status_view(ledger.state, models, PROCESS, observation or make_observation(), ())


def start_from_builtin(model: str) -> Ledger:
    """Return a cluster whose champion was imported as the built-in model."""
    ledger = Ledger.bootstrap()
    ledger.do(
        c.ImportNetwork(
            config=CONFIG, model=model, bytes=1, parent=None, state=None, source="builtin", by="n"
        )
    )
    ledger.do(c.SetChampion(config=CONFIG, model=model, reason="built-in", by="n"))
    return ledger


class FakeViewCache:
    """A view cache with fixed contents."""

    status: StatusView | None = None
    models_tag = '"1"'
    models: ModelsView | None = ModelsView(
        at=1.0, anchor="heuristic-2", anchor_elo=1200.0, models=(), baselines={"hex8_2p": {}}
    )

    async def refresh(self) -> None:
        pass

    async def watch(self) -> None:
        pass

    async def watch_ratings(self) -> None:
        pass
