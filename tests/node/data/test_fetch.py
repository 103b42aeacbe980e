"""Fetching over real TLS: what arrives is what was asked for, whoever sends what."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio
from replacing import ConstantPatcher
from starlette.requests import Request
from starlette.types import ASGIApp, Receive, Scope, Send

from ringrift.node.data.blobs import BlobError, BlobWriter
from ringrift.node.data.fetch import MAX_CONCURRENT_FETCHES, RETRY_WINDOW_S, Fetcher
from ringrift.node.state.members import Reach
from ringrift.wire.join import Place
from tests.node.blob_cluster import BlobCluster, BlobNode, put_blob, random_content
from tests.node.net.authority import Certificates

DATA = random_content(1)


@pytest.fixture
def town(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bounds: ConstantPatcher
) -> Iterator[BlobCluster]:
    bounds(RETRY_INTERVAL_S=0.01)
    monkeypatch.setitem(RETRY_WINDOW_S, "unreachable", 0.05)
    town = BlobCluster(tmp_path)
    yield town
    town.close()


def arriving(home: BlobNode) -> list[str]:
    """What lies half received."""
    return [path.name for path in home.store.new_incoming_path("x").parent.iterdir()]


class Counting:
    """A desk that notes what was asked of it, and may do something else at each turn."""

    def __init__(self, *turns: ASGIApp | None) -> None:
        self.home: BlobNode | None = None
        self.ranges: list[str | None] = []
        self._turns = list(turns)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.ranges.append(Request(scope).headers.get("range"))
        turn = self._turns.pop(0) if self._turns else None
        assert self.home is not None
        scope["path_params"] = {"sha256": scope["path"].removeprefix("/blobs/")}
        await (turn or self.home.server)(scope, receive, send)


def cut(data: bytes, begin: int, end: int) -> ASGIApp:
    """Promises all bytes from one on, sends some of them, and hangs up."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        span = f"bytes {begin}-{len(data) - 1}/{len(data)}"
        headers = [
            (b"content-length", str(len(data) - begin).encode()),
            (b"content-range", span.encode()),
        ]
        status = 206 if begin else 200
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": data[begin:end], "more_body": True})
        await Request(scope).state.disconnect()

    return app


def answering(status: int, body: bytes = b"", **headers: str) -> ASGIApp:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        raw = [(name.replace("_", "-").encode(), text.encode()) for name, text in headers.items()]
        await send({"type": "http.response.start", "status": status, "headers": raw})
        await send({"type": "http.response.body", "body": body})

    return app


def with_desk(town: BlobCluster, name: str, *turns: ASGIApp | None) -> tuple[BlobNode, Counting]:
    counting = Counting(*turns)
    counting.home = town.add_node(name, counting)
    return counting.home, counting


async def test_the_maker_is_asked_first_and_the_blob_is_kept(town: BlobCluster) -> None:
    me, other = town.add_node("me"), with_desk(town, "other")[1]
    sha256 = town.register_shard(town.add_node("maker"), DATA)
    fetcher = town.fetcher(me)
    async with town.open():
        path = await fetcher.fetch(sha256)
        assert path == me.store.verify(sha256)
        assert path.read_bytes() == DATA
        assert await fetcher.fetch(sha256) == path
    assert other.ranges == [] == arriving(me)
    figures = fetcher.metrics()
    assert (figures["fetched"], figures["bytes"], figures["under_way"]) == (1, len(DATA), 0)


async def test_two_nodes_that_pull_the_same_file_both_have_it_whole(town: BlobCluster) -> None:
    homes, sha256 = (
        [town.add_node("a"), town.add_node("b")],
        town.register_shard(town.add_node("maker"), DATA),
    )
    async with town.open(), trio.open_nursery() as nursery:
        for home in homes:
            nursery.start_soon(town.fetcher(home).fetch, sha256)
    for home in homes:
        assert home.store.verify(sha256).read_bytes() == DATA
        assert arriving(home) == []


async def test_when_the_maker_is_gone_whoever_has_it_is_asked(town: BlobCluster) -> None:
    me, maker = town.add_node("me"), town.add_node("maker")
    sha256 = town.register_shard(maker, DATA)
    lacks, has = town.add_node("lacks"), town.add_node("has")
    put_blob(has.store, DATA)
    town.nodes.remove(maker)
    maker.listener.close()
    fetcher = town.fetcher(me)
    async with town.open():
        assert (await fetcher.fetch(sha256)).read_bytes() == DATA
    assert not lacks.store.has(sha256)


async def test_what_nobody_has_is_said_in_one_sentence(town: BlobCluster) -> None:
    me = town.add_node("me")
    town.add_node("a"), town.add_node("b")
    fetcher = town.fetcher(me)
    async with town.open():
        with pytest.raises(BlobError, match=f"{'0' * 64} did not come from the 2 nodes asked"):
            await fetcher.fetch("0" * 64)
    assert fetcher.metrics()["failed"] == 1


async def test_without_other_nodes_that_is_said(town: BlobCluster) -> None:
    me = town.add_node("me")
    town.add_member("behind-nat", Reach(inbound=False, addresses=(Place("127.0.0.1", 1),)))
    with pytest.raises(BlobError, match="no node can be asked"):
        await town.fetcher(me).fetch("0" * 64)


@pytest.mark.parametrize("name", ["../../etc/passwd", "", "A" * 64, "0" * 63, "0" * 64 + "\n"])
async def test_only_hashes_are_asked_for(town: BlobCluster, name: str) -> None:
    me, other = town.add_node("me"), with_desk(town, "other")[1]
    async with town.open():
        with pytest.raises(BlobError, match="no sha256"):
            await town.fetcher(me).fetch(name)
    assert other.ranges == []


async def test_a_connection_that_breaks_is_gone_on_with(town: BlobCluster) -> None:
    me = town.add_node("me")
    cuts = (cut(DATA, 0, 1_500_000), cut(DATA, 1_500_000, 1_500_007))
    maker, desk = with_desk(town, "maker", *cuts)
    sha256 = town.register_shard(maker, DATA)
    fetcher = town.fetcher(me)
    async with town.open():
        assert (await fetcher.fetch(sha256)).read_bytes() == DATA
    assert desk.ranges == [None, "bytes=1500000-", "bytes=1500007-"]
    assert fetcher.metrics()["resumed"] == 2
    assert arriving(me) == []


async def test_who_knows_no_ranges_is_taken_from_the_start(town: BlobCluster) -> None:
    me = town.add_node("me")
    whole = answering(200, DATA, content_length=str(len(DATA)))
    maker, desk = with_desk(town, "maker", cut(DATA, 0, 1_500_000), whole)
    sha256 = town.register_shard(maker, DATA)
    async with town.open():
        assert (await town.fetcher(me).fetch(sha256)).read_bytes() == DATA
    assert len(desk.ranges) == 2


async def test_who_breaks_off_again_and_again_is_left(
    town: BlobCluster, monkeypatch: pytest.MonkeyPatch, bounds: ConstantPatcher
) -> None:
    bounds(MAX_RESUMES=3)
    monkeypatch.setitem(RETRY_WINDOW_S, "unreachable", 0.0)
    me = town.add_node("me")
    maker, desk = with_desk(town, "maker", *[cut(DATA, n, n + 1) for n in range(9)])
    sha256 = town.register_shard(maker, DATA)
    async with town.open():
        with pytest.raises(BlobError, match="cannot be reached"):
            await town.fetcher(me).fetch(sha256)
    assert len(desk.ranges) == 3


async def test_wrong_bytes_are_discarded_and_their_sender_is_asked_last(town: BlobCluster) -> None:
    me = town.add_node("me")
    maker, desk = with_desk(town, "maker")
    forged, other = DATA[:-1] + bytes([DATA[-1] ^ 1]), random_content(2)
    sha256 = town.register_shard(maker, DATA, stored=forged)
    second = town.register_shard(maker, other)
    honest = town.add_node("honest")
    put_blob(honest.store, DATA), put_blob(honest.store, other)
    async with town.open():
        fetcher = town.fetcher(me)
        assert (await fetcher.fetch(sha256)).read_bytes() == DATA
        assert (await fetcher.fetch(second)).read_bytes() == other
    assert desk.ranges == [None]
    assert arriving(me) == []


@pytest.mark.parametrize(
    ("turn", "words"),
    [
        (answering(200, DATA + b"!"), "bytes and not 3000000"),
        (answering(200, DATA[:-1], content_length=str(len(DATA) - 1)), "2999999 bytes and not"),
        (answering(200, DATA * 2, content_length=str(2 * len(DATA))), "6000000 bytes and not"),
        (answering(206, DATA, content_range="bytes 7-9/10"), "status 206"),
        (answering(302, location="https://127.0.0.1:1/"), "status 302"),
        (answering(500), "status 500"),
    ],
)
async def test_an_answer_that_cannot_be_right_is_not_taken(
    town: BlobCluster, turn: ASGIApp, words: str
) -> None:
    me = town.add_node("me")
    maker, desk = with_desk(town, "maker", turn, turn)
    sha256 = town.register_shard(maker, DATA)
    async with town.open():
        with pytest.raises(BlobError, match=words):
            await town.fetcher(me).fetch(sha256)
    assert len(desk.ranges) == 1
    assert not me.store.has(sha256)
    assert arriving(me) == []


async def test_no_more_is_taken_than_there_may_be(
    town: BlobCluster, bounds: ConstantPatcher
) -> None:
    bounds(MOST_BYTES=2_000_000)
    me = town.add_node("me")
    sha256 = put_blob(town.add_node("other").store, DATA)
    async with town.open():
        with pytest.raises(BlobError, match="more than the 2000000 bytes"):
            await town.fetcher(me).fetch(sha256)
    assert arriving(me) == []


async def test_who_is_busy_is_asked_again(town: BlobCluster) -> None:
    me = town.add_node("me")
    busy = answering(503, retry_after="1")
    maker, desk = with_desk(town, "maker", busy, busy, busy, None)
    other, others_desk = with_desk(town, "other")
    sha256 = town.register_shard(maker, DATA)
    async with town.open():
        assert (await town.fetcher(me).fetch(sha256)).read_bytes() == DATA
    assert len(desk.ranges) == 4
    # Who has not got it is not asked twice.
    assert len(others_desk.ranges) == 1
    assert not other.store.has(sha256)


async def test_another_node_at_the_makers_address_is_not_believed(town: BlobCluster) -> None:
    me = town.add_node("me")
    other, _ = with_desk(town, "other", *[answering(200, DATA)] * 9)
    sha256 = town.register_shard(town.add_node("maker"), DATA)
    town.add_member("maker", Reach(addresses=(other.address,)))
    town.add_member("other", Reach())
    async with town.open():
        with pytest.raises(BlobError, match=r"maker: 127\.0\.0\.1:\d+ is other"):
            await town.fetcher(me).fetch(sha256)
    assert not me.store.has(sha256)


async def test_a_node_with_a_key_that_is_not_its_members_is_not_believed(town: BlobCluster) -> None:
    me = town.add_node("me")
    maker, desk = with_desk(town, "maker", *[answering(200, DATA)] * 9)
    sha256 = town.register_shard(maker, DATA)
    town.certificates.known = {s for s in town.certificates.known if s.node == "me"}
    async with town.open():
        with pytest.raises(BlobError, match="its key is not its member's"):
            await town.fetcher(me).fetch(sha256)
    assert len(desk.ranges) == 1
    assert not me.store.has(sha256)


async def test_a_node_of_another_cluster_is_not_believed(town: BlobCluster, tmp_path: Path) -> None:
    me = town.add_node("me")
    foreign = BlobCluster(tmp_path / "foreign", Certificates())
    maker = foreign.add_node("maker")
    sha256 = put_blob(maker.store, DATA)
    town.add_member("maker", Reach(addresses=(maker.address,)))
    async with town.open(), foreign.open():
        with pytest.raises(BlobError, match="certificate verify failed"):
            await town.fetcher(me).fetch(sha256)
    foreign.close()


@pytest.mark.parametrize("host", ["a" * 100, "..", "x y", "[", "no.such.host.invalid", "é" * 40])
async def test_a_silly_address_is_no_more_than_unreachable(town: BlobCluster, host: str) -> None:
    me = town.add_node("me")
    town.add_member("silly", Reach(addresses=(Place(host, 1),)))
    with trio.fail_after(180), pytest.raises(BlobError, match="did not come from the 1 node"):
        await town.fetcher(me).fetch("0" * 64)


async def test_the_next_address_is_tried(town: BlobCluster) -> None:
    me, maker, other = town.add_node("me"), town.add_node("maker"), town.add_node("other")
    sha256 = put_blob(maker.store, DATA)
    wrong = (Place("127.0.0.1", 1), other.address)
    town.add_member("maker", Reach(addresses=(*wrong, maker.address)))
    async with town.open():
        assert (await town.fetcher(me).fetch(sha256)).read_bytes() == DATA


class Gate:
    """A turn that waits to be opened."""

    def __init__(self) -> None:
        self.knocked, self.opened = trio.Event(), trio.Event()
        self.inside = self.most_inside = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.inside += 1
        self.most_inside = max(self.most_inside, self.inside)
        self.knocked.set()
        await self.opened.wait()
        self.inside -= 1
        await answering(200, DATA, content_length=str(len(DATA)))(scope, receive, send)


async def stopped_when(knocked: trio.Event, fetcher: Fetcher, sha256: str) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(fetcher.fetch, sha256)
        await knocked.wait()
        nursery.cancel_scope.cancel()


async def test_two_who_ask_share_one_transfer_and_its_failure(town: BlobCluster) -> None:
    me = town.add_node("me")
    gate = Gate()
    maker, desk = with_desk(town, "maker", gate, answering(404))
    sha256 = town.register_shard(maker, DATA)
    fetcher = town.fetcher(me)
    errors: list[str] = []

    async def fail() -> None:
        with pytest.raises(BlobError) as raised:
            await fetcher.fetch("0" * 64)
        errors.append(str(raised.value))

    async with town.open():
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(fetcher.fetch, sha256)
            await gate.knocked.wait()
            gate.opened.set()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fail)
            nursery.start_soon(fail)
    assert len(desk.ranges) == 2
    assert len(set(errors)) == 1
    assert me.store.verify(sha256)


async def test_when_who_fetches_is_stopped_who_waits_takes_over(town: BlobCluster) -> None:
    me = town.add_node("me")
    gate = Gate()
    maker, desk = with_desk(town, "maker", gate, None)
    sha256 = town.register_shard(maker, DATA)
    fetcher = town.fetcher(me)
    async with town.open(), trio.open_nursery() as nursery, trio.open_nursery() as first:
        first.start_soon(stopped_when, gate.knocked, fetcher, sha256)
        await gate.knocked.wait()
        nursery.start_soon(fetcher.fetch, sha256)
    assert len(desk.ranges) == 2
    assert me.store.verify(sha256)
    assert arriving(me) == []


async def test_four_come_at_a_time(town: BlobCluster) -> None:
    me = town.add_node("me")
    gate = Gate()
    maker, _ = with_desk(town, "maker", *[gate] * 9)
    hashes = [town.register_shard(maker, random_content(number, 1_000)) for number in range(9)]
    fetcher = town.fetcher(me)

    async def fetched(sha256: str) -> None:
        with pytest.raises(BlobError):
            await fetcher.fetch(sha256)

    async with town.open(), trio.open_nursery() as nursery:
        for sha256 in hashes:
            nursery.start_soon(fetched, sha256)
        while gate.inside < MAX_CONCURRENT_FETCHES:
            await trio.sleep(0.01)
        gate.opened.set()
    assert gate.most_inside == MAX_CONCURRENT_FETCHES


async def test_a_disk_that_takes_no_more_is_no_fault_of_the_sender(
    town: BlobCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    me = town.add_node("me")
    maker, desk = with_desk(town, "maker")
    sha256 = town.register_shard(maker, DATA)

    def full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(BlobWriter, "write", full)
    async with town.open():
        with pytest.raises(BlobError, match="cannot be kept: No space left"):
            await town.fetcher(me).fetch(sha256)
    assert len(desk.ranges) == 1
    assert arriving(me) == []


async def test_the_event_loop_is_not_held_up(town: BlobCluster) -> None:
    me, maker = town.add_node("me"), town.add_node("maker")
    sha256 = town.register_shard(maker, random_content(3, 40_000_000))
    async with town.open():
        turns = await turns_during(town.fetcher(me), sha256)
    assert turns > 40


async def turns_during(fetcher: Fetcher, sha256: str) -> int:
    """How often something else got its turn while a blob came in."""
    turns = 0

    async def count(done: Callable[[], bool]) -> None:
        nonlocal turns
        while not done():
            await trio.sleep(0)
            turns += 1

    over = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(count, lambda: over)
        await fetcher.fetch(sha256)
        over = True
    return turns
