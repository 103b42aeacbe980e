"""The history of settings in older state formats."""

from ringrift.cluster.pipeline import shared
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import LOOKAHEAD_MODELS
from tests.node.api.test_settings_view import PROFILE, get_history
from tests.support.cluster.state.cluster import Ledger, join_command


def test_value_truncated_from_audit_log_is_unknown() -> None:
    ledger = Ledger.bootstrap(LOOKAHEAD_MODELS)
    ledger.do(join_command("m"))
    (adopted,) = shared.share_leader_profile(ledger.state, PROFILE)
    ledger.do(adopted)
    name = "promotion.minimum_games"  # Beyond the length limit of an audit entry.
    assert get_history(ledger, name) == [("settings", "40")]
    for value in ("80", "120"):
        ledger.do(c.ShareSettings(values=((name, value),), by="n"))
    assert get_history(ledger, name) == [("n", "120"), ("n", "80"), ("settings", None)]
    assert get_history(ledger, "pipeline.batch_size") == [("settings", "128")]
