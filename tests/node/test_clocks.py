"""Clock skew is measured against the majority of peers and blocks certificate signing."""

from pathlib import Path

import pytest
import trio

from ringrift.node.health.clocks import ClockSkew
from ringrift.node.net.credentials import CertificateIssuer
from ringrift.node.net.link import FrameReader, encode_frame
from ringrift.wire import certificates
from ringrift.wire import peer as p
from ringrift.wire.http.requests import RequestError
from tests.support.node.net.peer_server import run_peer_server

YEARS_MS = 2 * 365 * 86_400_000


@pytest.mark.parametrize(
    ("theirs", "ahead_s", "signs"),
    [
        ([], 0, True),
        ([0, 0], 0, True),
        ([-59_000, 59_000], 0, True),
        ([90_000, 90_000], -90, True),
        ([-YEARS_MS, 0], 0, True),  # one peer is wrong
        ([-YEARS_MS], YEARS_MS / 1000, True),  # either clock may be wrong
        ([-YEARS_MS, -YEARS_MS], YEARS_MS / 1000, False),
        ([-YEARS_MS, YEARS_MS], -YEARS_MS / 1000, False),  # no two agree
        ([-YEARS_MS, -YEARS_MS, 0], YEARS_MS / 1000, True),  # two on each side
        ([-YEARS_MS, -YEARS_MS, -YEARS_MS, 0], YEARS_MS / 1000, False),
    ],
)
def test_majority_of_clocks_determines_skew(theirs: list[int], ahead_s: float, signs: bool) -> None:
    clocks = ClockSkew()
    for number, reported in enumerate(theirs):
        clocks.record(f"n{number}", 10**12 + reported, 10**12)
    assert clocks.offset_s() == ahead_s
    assert bool(clocks.describe_skew()) == bool(ahead_s)
    assert clocks.may_sign() == signs


def test_skew_is_described_until_peer_is_removed() -> None:
    clocks = ClockSkew()
    clocks.record("a", 0, YEARS_MS)
    assert "730 d ahead" in clocks.describe_skew()
    clocks.record("a", 150_000, 0)
    assert "2 min behind" in clocks.describe_skew()
    clocks.forget("a")
    assert clocks.describe_skew() == ""


@pytest.mark.usefixtures("newest_format")
@pytest.mark.extended
@pytest.mark.parametrize("protocol", [1, 2])
async def test_clock_reports_require_protocol_2(tmp_path: Path, protocol: int) -> None:
    cluster = bytes.fromhex("ab" * 16)
    async with run_peer_server(tmp_path) as server:
        peer = await server.stream(await server.admit("gpu", "node"), certificates.ALPN_PEER)
        try:
            await peer.send_all(encode_frame(cluster, p.Hello("gpu", 1, "0", protocol)))
            reader, received = FrameReader(cluster), list[p.PeerMessage]()
            while len(received) < 2:  # an idle connection sends a keepalive
                received += reader.feed(await peer.receive_some(65536))
            reported = [message for message in received if isinstance(message, p.ClockReport)]
            assert len(reported) == (protocol == 2)
            if reported:
                signing = CertificateIssuer(
                    "v", lambda: server.credentials, server.now, server.peers.clocks
                )
                await peer.send_all(
                    encode_frame(cluster, p.ClockReport(reported[0].at_ms - YEARS_MS))
                )
                while not server.peers.clocks.describe_skew():
                    await trio.sleep(0.01)
                signing.require_signer()
                server.peers.clocks.record("w", reported[0].at_ms - YEARS_MS, reported[0].at_ms)
                with pytest.raises(RequestError, match="730 d ahead"):
                    signing.require_signer()
        finally:
            await trio.aclose_forcefully(peer)
