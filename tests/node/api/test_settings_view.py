"""Descriptions, bounds and change history in the settings view."""

from ringrift.cluster.pipeline import shared
from ringrift.cluster.state import commands as c
from ringrift.node.api.settings import build_settings_view
from ringrift.settings.schema import Settings
from ringrift.wire.views import SettingView
from tests.support.cluster.state.cluster import Ledger, join_command

PROFILE = Settings(profile="test")


def get_setting(ledger: Ledger, name: str) -> SettingView:
    return next(
        each for each in build_settings_view(ledger.state, PROFILE).settings if each.name == name
    )


def share(ledger: Ledger, by: str = "n", **values: str) -> None:
    pairs = tuple((f"pipeline.{name}", value) for name, value in values.items())
    ledger.do(c.ShareSettings(values=pairs, by=by))


def get_history(ledger: Ledger, name: str) -> list[tuple[str, str | None]]:
    history = get_setting(ledger, name).history
    assert history is not None
    return [(each.by, each.value) for each in history]


def test_setting_has_default_bounds_and_description() -> None:
    size = get_setting(Ledger.bootstrap(), "pipeline.batch_size")
    assert (size.value, size.default, size.before, size.by) == ("128", "128", None, None)
    assert size.bounds == "≥ 1, ≤ 10,000,000"
    assert "training step" in size.meaning
    assert size.history == ()


def test_history_lists_only_actual_changes_newest_first() -> None:
    ledger = Ledger.bootstrap()
    share(ledger, batch_size="32")
    share(ledger, configs='["hex8_2p","hex8_3p"]', batch_size="32")
    share(ledger, batch_size="128")
    share(ledger, batch_size="128")
    share(ledger, max_reuse="2.0")
    assert get_history(ledger, "pipeline.batch_size") == [("n", "128"), ("n", "32")]
    assert get_history(ledger, "pipeline.configs") == [("n", '["hex8_2p","hex8_3p"]')]
    newest = (get_setting(ledger, "pipeline.max_reuse").history or ())[0]
    assert newest.index == ledger.state.index
    assert newest.at == ledger.state.audit.rows[newest.index].at_ms / 1000


def test_history_keeps_a_value_that_the_audit_log_truncates() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    (adopted,) = shared.share_leader_profile(ledger.state, PROFILE)
    ledger.do(adopted)
    name = "promotion.minimum_games"  # Beyond the length limit of an audit entry.
    assert get_history(ledger, name) == [("settings", "40")]
    for value in ("80", "120"):
        ledger.do(c.ShareSettings(values=((name, value),), by="n"))
    assert get_history(ledger, name) == [("n", "120"), ("n", "80"), ("settings", "40")]
    assert get_history(ledger, "pipeline.batch_size") == [("settings", "128")]
