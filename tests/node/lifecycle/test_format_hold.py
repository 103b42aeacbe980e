"""A file in the data directory limits the state format that a node announces."""

from unittest.mock import Mock

import pytest
import trio
import trio.testing

from ringrift.base.clock import SystemClock
from ringrift.cluster.state.formats import NEWEST
from ringrift.node.lifecycle.format_hold import POLL_INTERVAL_S, FormatHold
from tests.support.blocking import run_inline


@pytest.mark.parametrize(
    ("content", "target"),
    [
        (b"", None),
        (b"0.3.0+abc1234\n", "0.3.0+abc1234"),
        (b"\xef\xbb\xbf0.3.0 (state formats 1-15)\r\n", "0.3.0"),
        (b"\xff\xfe", None),
        (b"x" * 5000, None),
    ],
)
def test_any_file_holds_the_format_until_it_is_deleted(tmp_path, content, target):
    path = tmp_path / "format-hold"
    path.write_bytes(content)
    hold = FormatHold(path, SystemClock(), run_inline)
    assert hold.limit_format(9) == 9

    async def scenario() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(hold.run, Mock())
            await trio.sleep(POLL_INTERVAL_S / 2)
            assert (hold.limit_format(9), hold.build_report().target) == (9, target)
            path.unlink()
            await trio.sleep(POLL_INTERVAL_S)
            assert (hold.limit_format(9), hold.build_report()) == (NEWEST, None)
            nursery.cancel_scope.cancel()

    trio.run(scenario, clock=trio.testing.MockClock(autojump_threshold=0))
