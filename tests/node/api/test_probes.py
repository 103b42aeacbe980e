"""The probe port reports by status code and exposes nothing else."""

from types import SimpleNamespace

import httpx
import pytest

from ringrift.node.api.probes import build_probe_app, build_probe_routes


@pytest.mark.parametrize(
    ("readiness", "stale", "live", "ready"),
    [
        (None, False, 200, 503),
        ("no_leader", False, 200, 503),
        ("stopping", False, 200, 503),
        ("ready", False, 200, 200),
        ("ready", True, 503, 503),
    ],
)
async def test_probe_status_codes_reflect_liveness_and_readiness(
    readiness: str | None, stale: bool, live: int, ready: int
) -> None:
    views = SimpleNamespace(
        status=readiness and SimpleNamespace(readiness=readiness), is_stale=stale
    )
    transport = httpx.ASGITransport(build_probe_app(build_probe_routes(views)))
    async with httpx.AsyncClient(transport=transport, base_url="http://pod.example") as client:
        assert (await client.get("/live")).status_code == live
        assert (await client.head("/ready")).status_code == ready
        for path in ("/status", "/health", "/metrics", "/actions"):
            assert (await client.get(path)).status_code == 404
