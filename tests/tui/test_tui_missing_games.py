"""What the next fit waits for is told by a node that knows, and only by such."""

from cluster_support import Ledger

from ringrift.node.api.views import ProcessInfo, status_view
from ringrift.node.health.observed import Observed
from ringrift.node.pipeline.allocation import UNKNOWN, Allocation, Shares
from ringrift.node.pipeline.ratings import models_view, networks_of
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.formats import NEWEST
from ringrift.tui import learning
from ringrift.wire.peer import SoftState
from ringrift.wire.views import StatusView


class Past:
    def games_per_s(self, config: str) -> float | None:
        return None

    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        return None


def page(ledger: Ledger, shares: Shares = UNKNOWN) -> StatusView:
    seen = Observed(
        me="n", now_ms=10_000, uptime_s=5.0, leader_id="n", term=1, commit_index=9, applied_index=9,
        applied_age_s=None, loops=(), here=SoftState(), progress={}, past=Past(), shares=shares,
    )  # fmt: skip
    who = ProcessInfo("c" * 32, "n", "tester", "1", "laptop", 42)
    return status_view(ledger.state, models_view(networks_of(ledger.state, {}), 0), who, seen, ())


def test_missing_games_are_told_by_the_settings_that_hold() -> None:
    ledger = Ledger.founded(agreed=NEWEST)
    ledger.add()
    ledger.claim()
    ledger.register(1)
    (config,) = page(ledger).configs
    assert config.new_rows == config.full_rows > 0 and learning.games_missing(config) is None
    own = PipelineSettings(
        configs=(config.name,), fit_first_rows=config.full_rows + 1, fit_rows_share=0.01
    )
    shares = Allocation().now(ledger.state, own, None, 10_000)
    (config,) = page(ledger, shares).configs
    assert config.rows_due == config.full_rows + 1 and learning.games_missing(config) == 1
