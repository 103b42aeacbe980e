"""Block reasons and circuit names keep the encoding that earlier releases use."""

import msgspec
import pytest

from ringrift.node.health.codes import BlockCode, BlockReason, is_link_circuit, link_circuit_name


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("draining", BlockReason(BlockCode.DRAINING)),
        ("disk: 1.0 GB free", BlockReason(BlockCode.DISK, "1.0 GB free")),
        ("memory: WARNING", BlockReason(BlockCode.MEMORY, "WARNING")),
        ("quarantine: a: b", BlockReason(BlockCode.QUARANTINE, "a: b")),
        ("future code: detail", BlockReason(None, "future code: detail")),
    ],
)
def test_block_reason_round_trips(text: str, reason: BlockReason) -> None:
    assert BlockReason.decode(text) == reason
    assert msgspec.json.encode(reason.encode()) == msgspec.json.encode(text)


def test_link_circuit_name_is_stable() -> None:
    assert link_circuit_name("n-1") == "link to n-1"
    assert is_link_circuit("link to n-1") and not is_link_circuit("training")
