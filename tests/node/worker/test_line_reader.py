"""Incremental decoding of job output."""

import itertools

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.worker.process import MAX_LINE_BYTES, LineError, LineReader
from ringrift.wire.job import Failed, Heartbeat, JobLine, Progress

LINES = st.one_of(
    st.just(Heartbeat()),
    st.builds(Failed, st.text(max_size=50)),
    st.builds(Progress, st.integers(0, 99), st.integers(0, 99), st.just("games"), st.none()),
)


@pytest.mark.extended
@given(lines=st.lists(LINES, max_size=8), cuts=st.lists(st.integers(0, 2_000), max_size=8))
def test_decoding_is_independent_of_chunk_boundaries(lines: list[JobLine], cuts: list[int]) -> None:
    stream = b"".join(msgspec.json.encode(line) + b"\n" for line in lines)
    edges = [0, *sorted(min(cut, len(stream)) for cut in cuts), len(stream)]
    reader = LineReader()
    decoded = [
        line for start, end in itertools.pairwise(edges) for line in reader.feed(stream[start:end])
    ]
    assert decoded == lines


@given(st.binary(max_size=200))
def test_arbitrary_bytes_decode_or_raise_single_line_error(data: bytes) -> None:
    try:
        LineReader().feed(data + b"\n")
    except LineError as error:
        assert "\n" not in str(error)


def test_unterminated_line_is_rejected_at_size_limit() -> None:
    reader = LineReader()
    with pytest.raises(LineError, match=str(MAX_LINE_BYTES)):
        for _ in range(100):
            reader.feed(b"x" * (MAX_LINE_BYTES // 90))
