"""Concurrent download of a job's required and optional input files."""

import pytest
import trio

from ringrift.node.data.blobs import BlobError
from ringrift.node.worker.workspace import InputDownload


async def test_files_are_fetched_concurrently_with_progress() -> None:
    gate, waiting = trio.Event(), trio.Event()
    requested: list[str] = []
    progress: list[tuple[int, int]] = []

    async def fetch(sha256: str) -> None:
        requested.append(sha256)
        if len(requested) == 3:
            waiting.set()
        await gate.wait()

    download = InputDownload(
        fetch, ["a", "b", "c"], lambda done, total: progress.append((done, total))
    )
    with trio.fail_after(180):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(download.run)
            await waiting.wait()
            assert progress == [(0, 3)]
            gate.set()
    assert sorted(requested) == ["a", "b", "c"]
    assert progress == [(0, 3), (1, 3), (2, 3), (3, 3)]


async def test_required_file_failure_cancels_download() -> None:
    async def fetch(sha256: str) -> None:
        if sha256 == "b":
            raise BlobError("b is gone")
        await trio.sleep_forever()

    download = InputDownload(fetch, ["a", "b", "c"], lambda done, total: None)
    with trio.fail_after(180), pytest.raises(BlobError, match="b is gone"):
        await download.run()


async def test_optional_file_failure_does_not_cancel_download() -> None:
    fetched: list[str] = []

    async def fetch(sha256: str) -> None:
        if sha256 == "b":
            raise BlobError("b is gone")
        await trio.sleep(0)
        fetched.append(sha256)

    download = InputDownload(fetch, ["a", "b", "c"], lambda done, total: None, optional=["b", "c"])
    with trio.fail_after(180):
        await download.run()
    assert (sorted(fetched), [*download.failures]) == (["a", "c"], ["b"])


async def test_stop_before_run_fetches_nothing() -> None:
    fetched: list[str] = []

    async def fetch(sha256: str) -> None:
        await trio.sleep(0)
        fetched.append(sha256)

    download = InputDownload(fetch, ["a"], lambda done, total: None)
    download.stop()
    await download.run()
    assert fetched == []
