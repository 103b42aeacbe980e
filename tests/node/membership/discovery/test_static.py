"""Parsing of static seed addresses."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.membership.addresses import Hint, InvalidSeedError, parse_seeds


@pytest.mark.parametrize(
    ("entry", "host", "port"),
    [
        ("gpu-3", "gpu-3", 8775),
        (" GPU-3.example.org:99 ", "gpu-3.example.org", 99),
        ("10.0.0.7", "10.0.0.7", 8775),
        ("10.0.0.7:65535", "10.0.0.7", 65535),
        ("[FD7A::1]:1", "fd7a::1", 1),
        ("[::1]", "::1", 8775),
        ("my_box.", "my_box.", 8775),
    ],
)
def test_valid_seed_is_parsed(entry: str, host: str, port: int) -> None:
    assert parse_seeds([entry], 8775) == (Hint(host, port, None, "static"),)


@pytest.mark.parametrize(
    ("entry", "fix"),
    [
        ("", "host name"),
        (":80", "host name"),
        ("a b", "host name"),
        ("http://a", "port"),
        ("-a", "host name"),
        ("x" * 254, "host name"),
        ("a:", "port"),
        ("a:0", "port"),
        ("a:65536", "port"),
        ("a:http", "port"),
        ("a:²", "port"),
        ("10.0.0.300", "IP address"),
        ("10.1", "IP address"),
        ("[fe80]", "IP address"),
        ("[10.0.0.1]:3", "IP address"),
        ("fd7a::1", "[IPV6]:PORT"),
        ("[::1", "[IPV6]:PORT"),
        ("[::1]80", "[IPV6]:PORT"),
        ("a:1:2", "[IPV6]:PORT"),
    ],
)
def test_invalid_seed_error_names_entry_and_cause(entry: str, fix: str) -> None:
    with pytest.raises(InvalidSeedError) as caught:
        parse_seeds(["good", entry], 8775)
    message = str(caught.value)
    assert repr(entry) in message
    assert fix in message
    assert "\n" not in message


@pytest.mark.extended
@given(st.text(max_size=40))
def test_arbitrary_text_parses_or_raises_one_line_error(entry: str) -> None:
    try:
        (hint,) = parse_seeds([entry], 8775)
    except InvalidSeedError as error:
        assert "\n" not in str(error)
    else:
        assert hint.host
        assert 1 <= hint.port <= 65_535
