"""Memory tiers on macOS, with a stand-in for `sysctl`."""

import pytest

from ringrift.node.health import macos
from ringrift.node.health.resilience import MemoryPressure


@pytest.mark.parametrize(
    ("platform", "command", "percent", "tier"),
    [
        ("darwin", ("echo", "1"), 82, "NORMAL"),
        ("darwin", ("echo", "2"), 95, "WARNING"),
        ("darwin", ("echo", "4"), 82, "CRITICAL"),
        ("darwin", ("echo", "4"), 95, "EMERGENCY"),
        ("darwin", ("/nonexistent/sysctl",), 82, "CRITICAL"),
        ("linux", ("echo", "1"), 82, "CRITICAL"),
    ],
)
def test_tier_is_limited_by_the_kernels_pressure(platform, command, percent, tier, monkeypatch):
    monkeypatch.setattr(macos, "COMMAND", command)
    pressure = MemoryPressure((60, 70, 80, 90), hysteresis=3, samples=1)
    assert pressure.with_sample(percent, macos.detect_max_memory_tier(platform)).tier == tier
