"""Features in older state formats."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import formats
from tests.support.cluster.state.cluster import Ledger


@pytest.mark.parametrize(
    ("active", "supported", "is_shared", "is_expected"),
    [(17, 17, False, False), (17, 18, False, True), (18, 17, False, True), (18, 18, True, True)],
)
def test_features_during_an_upgrade(
    active: int, supported: int, is_shared: bool, is_expected: bool
) -> None:
    state = Ledger.bootstrap(state_format=active).state
    row = state.members.rows["n"]
    state.members.rows["n"] = replace(row, boot_record=replace(row.boot_record, supports=supported))
    assert state.features.stored_titles == (active == formats.STORED_TITLES)
    assert state.shared_features.stored_titles == is_shared
    assert state.expected_features.stored_titles == is_expected
