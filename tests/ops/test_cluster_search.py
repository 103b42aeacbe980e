"""A search tells a blocked port from a machine that runs no node."""

from unittest.mock import Mock

import pytest
import trio

from ringrift.base.errors import UserError
from ringrift.node.membership.addresses import Hint
from ringrift.node.membership.tailscale import Tailnet
from ringrift.ops import cluster_search
from ringrift.ops.pairing import choose_cluster
from ringrift.settings.profile import load_settings
from ringrift.wire.join import Place


def test_only_a_machine_that_drops_the_port_is_named(monkeypatch):
    async def query_tailscale(port, clock):
        return Tailnet("", tuple(Hint(it, port, None, "tailscale") for it in ("drops", "refuses")))

    async def fetch_info(_, place):
        if place.host == "refuses":
            raise ConnectionRefusedError
        await trio.sleep_forever()

    monkeypatch.setattr(cluster_search, "query_tailscale", query_tailscale)
    monkeypatch.setattr(cluster_search._Search, "_fetch_info", fetch_info)
    monkeypatch.setattr(cluster_search, "PROBE_TIMEOUT_S", 0.01)
    found = cluster_search.search_clusters(load_settings("cpu", {"RINGRIFT_DISCOVERY_MDNS": "0"}))
    assert found.blocked == [Place("drops", 8775)]
    with pytest.raises(UserError, match="port 8775 from drops;") as raised:
        choose_cluster(found, Mock())
    assert "refuses" not in str(raised.value)
