"""Unsetting cluster settings, and rejecting conflicts between them."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.shared import effective_settings, share_leader_profile
from ringrift.cluster.state import commands as c
from ringrift.node.api.settings import build_settings_view
from ringrift.settings.conflicts import find_conflicts
from ringrift.wire.actions import ShareSettings
from ringrift.wire.http.requests import RequestError
from ringrift.wire.views import FROM_PROFILE
from tests.support.cluster.state.cluster import Ledger, join_command
from tests.support.node.api.operator_actions import PROFILE, perform


@pytest.fixture
def ledger():
    return Ledger.bootstrap()


BATCH = "pipeline.batch_size"
EDITED = replace(PROFILE, pipeline=replace(PROFILE.pipeline, batch_size=256))


def change(ledger, values, profile=PROFILE):
    perform(
        ledger,
        ShareSettings(tuple((name, str(value)) for name, value in values.items())),
        profile=profile,
    )


def undo(ledger):
    (view,) = (it for it in build_settings_view(ledger.state, PROFILE).settings if it.name == BATCH)
    change(ledger, {BATCH: view.undo_value})


def batch_size_with_edited_profile(ledger):
    return effective_settings(ledger.state, EDITED).pipeline.batch_size


def test_recording_that_a_setting_was_never_set_is_not_an_event(ledger):
    def count_events(value):
        return len(ledger.apply(c.ShareSettings(values=((BATCH, value),), by="n")).events)

    assert [count_events(value) for value in (FROM_PROFILE, "128", FROM_PROFILE)] == [0, 1, 1]


def test_adopting_the_profile_is_not_reported_as_new_values(ledger):
    ledger.do(join_command("m"))
    (event,) = ledger.apply(*share_leader_profile(ledger.state, PROFILE)).events
    assert event.count == len(ledger.state.settings.rows)
    assert "profile" in event.summary() and "pipeline." not in event.summary()


def test_single_node_follows_its_profile_after_undo(ledger):
    change(ledger, {BATCH: 128})
    undo(ledger)
    assert batch_size_with_edited_profile(ledger) == 256
    undo(ledger)
    assert batch_size_with_edited_profile(ledger) == 128


def test_unset_settings_do_not_depend_on_which_node_leads(ledger):
    change(ledger, {BATCH: FROM_PROFILE})
    ledger.do(join_command("m"))
    ledger.do(*share_leader_profile(ledger.state, PROFILE))
    assert batch_size_with_edited_profile(ledger) == 128
    change(ledger, {BATCH: 32})
    change(ledger, {BATCH: FROM_PROFILE})
    assert batch_size_with_edited_profile(ledger) == 128


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("promotion.minimum_games", 100),
        ("promotion.minimum_openings", 21),
        ("pipeline.min_new_samples", 50_000),
        ("pipeline.max_reuse", 0.0001),
        ("pipeline.timeout_factor", 0.0001),
    ],
)
def test_conflict_is_rejected_and_its_suggested_fix_works(ledger, name, value):
    with pytest.raises(RequestError) as caught:
        change(ledger, {name: value})
    assert caught.value.status == 400
    assert not ledger.state.settings.rows

    ledger.do(c.ShareSettings(values=((name, str(value)),), by="n"))  # As an older node would.
    change(ledger, {BATCH: 32})
    (conflict,) = find_conflicts(effective_settings(ledger.state, PROFILE))
    change(ledger, {conflict.setting: conflict.value})
    assert not find_conflicts(effective_settings(ledger.state, PROFILE))


def test_unsetting_a_value_cannot_create_a_settings_conflict(ledger):
    change(ledger, {"promotion.minimum_games": 100, "pipeline.evaluation_openings": 50})
    with pytest.raises(RequestError):
        change(ledger, {"pipeline.evaluation_openings": FROM_PROFILE})
