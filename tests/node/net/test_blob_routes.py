"""Blob downloads: authorization, range requests and limits."""

import os
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import httpx
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.data.server import parse_range_start
from ringrift.wire.certificates import encode_certificates
from tests.support.node.data.blob_cluster import BlobCluster, BlobNode, put_blob, random_content
from tests.support.node.net.authority import Certificates
from tests.support.replacing import ConstantPatcher


@asynccontextmanager
async def client(context: ssl.SSLContext) -> AsyncIterator[httpx.AsyncClient]:
    async with httpx.AsyncClient(verify=context, trust_env=False, timeout=20) as http:
        yield http


def anonymous_context(cluster: BlobCluster) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(
        cadata=encode_certificates(cluster.certificates.root.certificate).decode()
    )
    return context


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[BlobCluster]:
    cluster = BlobCluster(tmp_path)
    yield cluster
    cluster.close()


@pytest.mark.extended
async def test_blob_supports_get_range_and_head(
    cluster: BlobCluster,
) -> None:
    owner = cluster.add_node("maker")
    data = random_content(1)
    url = owner.url(put_blob(owner.store, data))
    reader = cluster.certificates.contexts("reader").https
    async with cluster.open(), client(reader) as http:
        whole = await http.get(url)
        assert (whole.status_code, whole.content) == (200, data)
        rest = await http.get(url, headers={"range": "bytes=1000-"})
        assert (rest.status_code, rest.content) == (206, data[1000:])
        assert rest.headers["content-range"] == f"bytes 1000-{len(data) - 1}/{len(data)}"
        head = await http.head(url)
        assert (head.status_code, head.content) == (200, b"")
        assert head.headers["content-length"] == str(len(data))
        beyond = await http.get(url, headers={"range": f"bytes={len(data)}-"})
        assert beyond.status_code == 416
        # Bounded ranges are not needed, and HTTP allows ignoring them.
        assert (await http.get(url, headers={"range": "bytes=0-9"})).content == data
        empty = await http.get(owner.url(put_blob(owner.store, b"")))
        assert (empty.status_code, empty.content) == (200, b"")


async def test_non_member_cannot_download(cluster: BlobCluster) -> None:
    owner = cluster.add_node("maker")
    url = owner.url(put_blob(owner.store, random_content(1)))
    revoked = cluster.certificates.contexts("revoked").https
    cluster.certificates.known = {s for s in cluster.certificates.known if s.node != "revoked"}
    async with cluster.open():
        async with client(anonymous_context(cluster)) as http:
            assert (await http.get(url)).status_code == 401
            assert (await http.get(owner.url("0" * 64))).status_code == 401
        async with client(revoked) as http:
            response = await http.get(url)
            assert response.status_code == 403
        foreign = Certificates().contexts("reader").https
        foreign.check_hostname, foreign.verify_mode = False, ssl.CERT_NONE
        async with client(foreign) as http:
            with pytest.raises(httpx.TransportError):
                await http.get(url)
        assert owner.peer_port.rejected == 1


@pytest.mark.extended
@pytest.mark.parametrize(
    ("name", "status"),
    [
        ("0" * 64, 404),
        ("0" * 63, 400),
        ("A" * 64, 400),
        ("0" * 64 + "%0a", 404),
        ("..%2f..%2f..%2fnode.key", 400),
        ("incoming%2f" + "0" * 64, 400),
        ("%00", 400),
        ("%c3%a9" * 32, 400),
        ("", 400),
    ],
)
async def test_blob_name_must_be_a_hash(cluster: BlobCluster, name: str, status: int) -> None:
    owner = cluster.add_node("maker")
    secret = cluster.directory / "maker" / "node.key"
    secret.parent.mkdir(parents=True, exist_ok=True)
    secret.write_text("secret")
    async with cluster.open(), client(owner.contexts.https) as http:
        response = await http.get(owner.url(name))
    assert response.status_code == status
    assert "secret" not in response.text


async def test_directory_at_blob_path_is_not_found(cluster: BlobCluster) -> None:
    owner = cluster.add_node("maker")
    owner.store.path("a" * 64).mkdir(parents=True)
    async with cluster.open(), client(owner.contexts.https) as http:
        assert (await http.get(owner.url("a" * 64))).status_code == 404


async def start_stalled_download(node: BlobNode, sha256: str) -> trio.SSLStream[trio.SocketStream]:
    """Request a blob without reading the response body."""
    plain = await trio.open_tcp_stream("127.0.0.1", node.address.port)
    stream = trio.SSLStream(plain, node.contexts.https)
    await stream.send_all(f"GET /blobs/{sha256} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    assert (await stream.receive_some(12)) == b"HTTP/1.1 200"
    return stream


@pytest.mark.extended
async def test_download_over_the_limit_gets_retry_after(
    cluster: BlobCluster, bounds: ConstantPatcher
) -> None:
    bounds("ringrift.node.data.server", MAX_DOWNLOADS=2)
    owner = cluster.add_node("maker")
    sha256 = put_blob(owner.store, random_content(1, 30_000_000))
    small = put_blob(owner.store, b"small")
    async with cluster.open(), client(owner.contexts.https) as http:
        slow = [await start_stalled_download(owner, sha256) for _ in range(2)]
        response = await http.get(owner.url(small))
        assert response.status_code == 503
        assert response.headers["retry-after"] == "1"
        # A missing blob is reported immediately, so the client can try another node.
        assert (await http.get(owner.url("0" * 64))).status_code == 404
        assert (await http.head(owner.url(small))).status_code == 200
        await trio.aclose_forcefully(slow[0])
        while (await http.get(owner.url(small))).status_code != 200:
            await trio.sleep(0.01)
        await trio.aclose_forcefully(slow[1])


@pytest.mark.extended
async def test_stalled_download_is_disconnected(
    cluster: BlobCluster, bounds: ConstantPatcher
) -> None:
    bounds("ringrift.node.data.server", MAX_DOWNLOADS=1)
    bounds("ringrift.node.data.server", STALL_TIMEOUT_S=0.2)
    owner = cluster.add_node("maker")
    sha256 = put_blob(owner.store, random_content(1, 30_000_000))
    async with cluster.open(), client(owner.contexts.https) as http:
        slow = await start_stalled_download(owner, sha256)
        while (await http.get(owner.url(sha256))).status_code != 200:
            await trio.sleep(0.05)
        await trio.aclose_forcefully(slow)


@pytest.mark.extended
async def test_download_fails_if_file_is_truncated(cluster: BlobCluster) -> None:
    owner = cluster.add_node("maker")
    sha256 = put_blob(owner.store, random_content(1, 30_000_000))
    async with cluster.open(), client(owner.contexts.https) as http:
        with pytest.raises(httpx.TransportError):
            async with http.stream("GET", owner.url(sha256)) as response:
                os.truncate(owner.store.path(sha256), 20_000_000)
                assert response.status_code == 200
                async for _ in response.aiter_raw():
                    pass


@given(st.integers(0, 10**17))
def test_open_ended_range_is_parsed(begin: int) -> None:
    assert parse_range_start(f"bytes={begin}-") == begin


@given(st.text() | st.sampled_from([None, "bytes=-5", "bytes=0-5", "bytes=1-,3-", "bytes=٣-"]))
def test_unsupported_range_is_ignored(header: str | None) -> None:
    assert parse_range_start(header) is None
