"""Members can be referred to by ID, name or display name."""

from types import SimpleNamespace

import pytest

from ringrift.node.api.references import resolve_member
from ringrift.wire.http.requests import RequestError


def test_name_with_id_suffix_selects_one_of_two_renamed_members() -> None:
    rows = {
        member: SimpleNamespace(id=member, name="gpu", revoked=None, left=None)
        for member in ("old-6f3a", "other-b7d2")
    }
    state = SimpleNamespace(members=SimpleNamespace(rows=rows))
    assert resolve_member(state, "gpu-b7d2") == "other-b7d2"
    for given in ("gpu", "gpu-0000"):
        with pytest.raises(RequestError):
            resolve_member(state, given)
