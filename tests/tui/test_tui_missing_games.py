"""The games needed for the next training job are shown only if the node reports them."""

from cluster_support import Ledger

from ringrift.node.api.views import ProcessInfo, build_status_view
from ringrift.node.health.observed import Observation
from ringrift.node.pipeline.allocation import NO_SHARES, ShareAllocator, Shares
from ringrift.node.pipeline.ratings import build_models_view, snapshot_registry
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.formats import NEWEST
from ringrift.tui import learning
from ringrift.wire.peer import SoftState
from ringrift.wire.views import StatusView


class FakeHistory:
    def games_per_s(self, config: str) -> float | None:
        return None

    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        return None


def page(ledger: Ledger, shares: Shares = NO_SHARES) -> StatusView:
    seen = Observation(
        me="n", now_ms=10_000, uptime_s=5.0, leader_id="n", term=1, commit_index=9, applied_index=9,
        applied_age_s=None, loops=(), local=SoftState(), progress={}, history=FakeHistory(),
        shares=shares,
    )  # fmt: skip
    who = ProcessInfo("c" * 32, "n", "tester", "1", "laptop", 42)
    return build_status_view(
        ledger.state, build_models_view(snapshot_registry(ledger.state, {}), 0), who, seen, ()
    )


def test_missing_game_count_uses_effective_settings() -> None:
    ledger = Ledger.bootstrap(state_format=NEWEST)
    ledger.add()
    ledger.claim()
    ledger.register(1)
    (config,) = page(ledger).configs
    assert config.new_rows == config.full_rows > 0 and learning.games_missing(config) is None
    own = PipelineSettings(
        configs=(config.name,), fit_first_rows=config.full_rows + 1, fit_rows_share=0.01
    )
    shares = ShareAllocator().compute(ledger.state, own, None, 10_000)
    (config,) = page(ledger, shares).configs
    assert config.rows_due == config.full_rows + 1 and learning.games_missing(config) == 1
