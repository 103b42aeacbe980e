"""`ringrift feedback`: what is measured, what follows, and the switches."""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from fake_node import FakeNode, fake_node
from in_process import ringrift
from msgspec.structs import replace

from ringrift.client import node_socket_path
from ringrift.wire.actions import ShareSettings
from ringrift.wire.views import FeedbackView

VELOCITY = FeedbackView(
    name="velocity", config="hex8_2p", signal=12.0, error=3.0, age_s=61.0,
    unit="Elo for an hour of a slot", effect="its share of selfplay", factor=1.5, low=0.5,
    high=1.5, on=False,
)  # fmt: skip
NOT_KNOWN = replace(VELOCITY, signal=None, error=None, age_s=None, factor=1.0, on=True)


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:
        yield Path(folder)


@pytest.fixture
def node(data: Path) -> Iterator[FakeNode]:
    with fake_node(node_socket_path(data)) as server:
        server.status = replace(server.status, feedback=(VELOCITY, NOT_KNOWN))
        yield server


def test_each_loop_says_what_it_does_or_would_do(node: FakeNode, data: Path) -> None:
    lines = ringrift("feedback", "--data", data).stdout.splitlines()
    first, second = (" ".join(line.split()) for line in lines)
    assert first.startswith("hex8_2p velocity off 12.0 ± 3.0 Elo for an hour of a slot, 1 min ago")
    assert first.endswith(": would be × 1.5 on its share of selfplay (0.5 to 1.5)")
    assert second == "hex8_2p velocity on not measured yet (Elo for an hour of a slot)"
    told = json.loads(ringrift("feedback", "--json", "--data", data).stdout)
    assert [row["signal"] for row in told] == [12.0, None]
    node.status = replace(node.status, feedback=None)
    older = ringrift("feedback", "--data", data)
    assert (older.returncode, older.stderr.count("\n")) == (1, 1)


def test_a_loop_says_since_when_it_acts_and_who_turned_it_on(node: FakeNode, data: Path) -> None:
    member = node.status.nodes[0]
    acts = replace(VELOCITY, on=True, by=member.id, since_s=7_500.0)
    silent = replace(NOT_KNOWN, on=False, by="somebody-gone")
    node.status = replace(node.status, feedback=(acts, silent))
    first, second = ringrift("feedback", "--data", data).stdout.splitlines()
    assert first.endswith(f"(0.5 to 1.5), for 2 h 05 min; {member.name} turned it on")
    assert second.endswith("hour of a slot); somebody-gone turned it off")


def test_priorities_are_set_as_they_are_written(node: FakeNode, data: Path) -> None:
    given = "pipeline.priorities=hexagonal_4p=2, hex8_2p=0.5"
    assert ringrift("config", "set", given, "--data", data).returncode == 0
    words = '["hexagonal_4p=2","hex8_2p=0.5"]'
    assert node.actions == [ShareSettings(values=(("pipeline.priorities", words),))]


@pytest.mark.parametrize(("verb", "value"), [("on", "true"), ("off", "false")])
def test_a_switch_is_a_setting_of_the_cluster(
    node: FakeNode, data: Path, verb: str, value: str
) -> None:
    assert ringrift("feedback", verb, "velocity", "--data", data).returncode == 0
    assert node.actions == [ShareSettings(values=(("pipeline.feedback_velocity", value),))]
    wrong = ringrift("feedback", verb, "velocitee", "--data", data)
    assert wrong.returncode == 2
    assert "velocity" in wrong.stderr
