"""Features in older state formats."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import formats
from tests.support.cluster.state.cluster import Ledger


@pytest.mark.parametrize(
    ("active", "supported", "is_shared", "is_expected"),
    [(13, 13, False, False), (13, 14, False, True), (14, 13, False, True), (14, 14, True, True)],
)
def test_features_during_an_upgrade(
    active: int, supported: int, is_shared: bool, is_expected: bool
) -> None:
    state = Ledger.bootstrap(state_format=active).state
    row = state.members.rows["n"]
    state.members.rows["n"] = replace(row, boot_record=replace(row.boot_record, supports=supported))
    assert state.features.panels == (active == formats.PANELS)
    assert state.shared_features.panels == is_shared
    assert state.expected_features.panels == is_expected
    assert state.is_upgrading == (supported > active)
