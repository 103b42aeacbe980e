"""A machine's clock is judged by most of its peers' clocks, and signs nothing while it is wrong."""

from pathlib import Path

import pytest
import trio

from ringrift.node.health.clocks import ClockSkew
from ringrift.node.net import certificates
from ringrift.node.net.access import RequestError
from ringrift.node.net.credentials import CertificateIssuer
from ringrift.node.net.link import FrameReader, encode_frame
from ringrift.wire import peer as p
from tests.node.net.peer_server import run_peer_server

YEARS_MS = 2 * 365 * 86_400_000


@pytest.mark.parametrize(
    ("theirs", "ahead_s", "signs"),
    [
        ([], 0, True),
        ([0, 0], 0, True),
        ([-59_000, 59_000], 0, True),
        ([90_000, 90_000], -90, True),
        ([-YEARS_MS, 0], 0, True),  # one peer is wrong
        ([-YEARS_MS], YEARS_MS / 1000, True),  # either is
        ([-YEARS_MS, -YEARS_MS], YEARS_MS / 1000, False),
        ([-YEARS_MS, YEARS_MS], -YEARS_MS / 1000, False),  # no two agree
        ([-YEARS_MS, -YEARS_MS, 0], YEARS_MS / 1000, True),  # two on each side
        ([-YEARS_MS, -YEARS_MS, -YEARS_MS, 0], YEARS_MS / 1000, False),
    ],
)
def test_most_clocks_say_whether_this_one_is_wrong(
    theirs: list[int], ahead_s: float, signs: bool
) -> None:
    clocks = ClockSkew()
    for number, shown in enumerate(theirs):
        clocks.record(f"n{number}", 10**12 + shown, 10**12)
    assert clocks.offset_s() == ahead_s
    assert bool(clocks.describe_skew()) == bool(ahead_s)
    assert clocks.may_sign() == signs


def test_it_says_how_wrong_and_forgets_who_is_gone() -> None:
    clocks = ClockSkew()
    clocks.record("a", 0, YEARS_MS)
    assert "clock is 730 days ahead of those of other nodes" in clocks.describe_skew()
    clocks.record("a", 150_000, 0)
    assert "clock is 2 minutes behind those" in clocks.describe_skew()
    clocks.forget("a")
    assert clocks.describe_skew() == ""


@pytest.mark.parametrize("protocol", [1, 2])
async def test_nodes_show_each_other_their_clocks_if_both_understand(
    tmp_path: Path, protocol: int
) -> None:
    cluster = bytes.fromhex("ab" * 16)
    async with run_peer_server(tmp_path) as here:
        peer = await here.stream(await here.admit("gpu", "node"), certificates.ALPN_PEER)
        try:
            await peer.send_all(encode_frame(cluster, p.Hello("gpu", 1, "0", protocol)))
            reader, heard = FrameReader(cluster), list[p.PeerMessage]()
            while len(heard) < 2:  # when there is nothing to say, a sign of life comes
                heard += reader.feed(await peer.receive_some(65536))
            shown = [message for message in heard if isinstance(message, p.ClockReport)]
            assert len(shown) == (protocol == 2)
            if shown:
                signing = CertificateIssuer(
                    "v", lambda: here.credentials, here.now, here.peers.clocks
                )
                await peer.send_all(encode_frame(cluster, p.ClockReport(shown[0].at_ms - YEARS_MS)))
                while not here.peers.clocks.describe_skew():
                    await trio.sleep(0.01)
                signing.require_signer()
                here.peers.clocks.record("w", shown[0].at_ms - YEARS_MS, shown[0].at_ms)
                with pytest.raises(RequestError, match=r"v signs nothing: .* is 730 days ahead"):
                    signing.require_signer()
        finally:
            await trio.aclose_forcefully(peer)
