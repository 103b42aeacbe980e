"""What the cluster goes by is told with its meaning, its bounds, and who changed it from what."""

from cluster_support import Ledger, join_command

from ringrift.node.api.settings import build_settings_view
from ringrift.node.pipeline import shared
from ringrift.node.runtime.settings import Settings
from ringrift.node.state import commands as c
from ringrift.wire.views import SettingView

OWN = Settings(profile="test")


def shown(ledger: Ledger, name: str) -> SettingView:
    return next(
        each for each in build_settings_view(ledger.state, OWN).settings if each.name == name
    )


def share(ledger: Ledger, by: str = "n", **values: str) -> None:
    pairs = tuple((f"pipeline.{name}", value) for name, value in values.items())
    ledger.do(c.ShareSettings(values=pairs, by=by))


def changes(ledger: Ledger, name: str) -> list[tuple[str, str | None]]:
    history = shown(ledger, name).history
    assert history is not None
    return [(each.by, each.value) for each in history]


def test_a_setting_says_what_it_means_and_may_be() -> None:
    size = shown(Ledger.bootstrap(state_format=3), "pipeline.batch_size")
    assert (size.value, size.default, size.before, size.by) == ("64", "64", None, None)
    assert size.bounds == "≥ 1, ≤ 10,000,000"
    assert size.meaning == "rows of one training step"
    assert size.history == ()


def test_its_changes_are_told_newest_first_and_nothing_else_is() -> None:
    ledger = Ledger.bootstrap(state_format=3)
    share(ledger, batch_size="32")
    share(ledger, configs='["hex8_2p","hex8_3p"]', batch_size="32")
    share(ledger, batch_size="128")
    share(ledger, batch_size="128")
    share(ledger, max_reuse="2.0")
    assert changes(ledger, "pipeline.batch_size") == [("n", "128"), ("n", "32")]
    assert changes(ledger, "pipeline.configs") == [("n", '["hex8_2p","hex8_3p"]')]
    newest = (shown(ledger, "pipeline.max_reuse").history or ())[0]
    assert newest.index == ledger.state.index
    assert newest.at == ledger.state.audit.rows[newest.index].at_ms / 1000


def test_what_the_audit_has_cut_off_is_not_known_unless_the_next_change_tells() -> None:
    ledger = Ledger.bootstrap(state_format=3)
    ledger.do(join_command("m", supports=3))
    (adopted,) = shared.share_leader_profile(ledger.state, OWN)
    ledger.do(adopted)
    name = "promotion.minimum_games"  # far behind what a line of the audit holds
    assert changes(ledger, name) == [("settings", "40")]
    for value in ("80", "120"):
        ledger.do(c.ShareSettings(values=((name, value),), by="n"))
    assert changes(ledger, name) == [("n", "120"), ("n", "80"), ("settings", None)]
    assert changes(ledger, "pipeline.batch_size") == [("settings", "64")]
