"""Backups to S3, against moto on loopback with injected faults."""

import os
import socket
from collections.abc import Iterator
from pathlib import Path
from threading import Thread, Timer

import httpx
import pytest
from moto.server import create_backend_app
from werkzeug.serving import make_server

from ringrift.node.data.backup import s3
from ringrift.node.data.backup.location import open_destination
from ringrift.node.data.backup.repository import file_name
from ringrift.node.data.backup.s3 import MAX_RETRIES
from ringrift.node.data.backup.store import BackupError, BackupUsageError, ObjectLostError
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.wire.proxy import parse_proxy
from tests.support.node.data.backup_site import Site, cli, damage, is_intact


class FaultyS3:
    """A WSGI app that can refuse HTTP methods and cut off downloads after some bytes."""

    def __init__(self) -> None:
        self.app = create_backend_app("s3")
        self.refused: dict[str, str] = {}
        self.cut_after: int | None = None
        self.proxied = False
        self.has_object_lock = False
        self.url = ""

    def __call__(self, request, respond) -> Iterator[bytes]:
        self.proxied = request["RAW_URI"].startswith("http://")
        if status := self.refused.get(request["REQUEST_METHOD"]):
            respond(status, [("Content-Length", "0")])
            return
        lacks_checksum = "HTTP_X_AMZ_CHECKSUM_SHA256" not in request
        if self.has_object_lock and request["REQUEST_METHOD"] == "PUT" and lacks_checksum:
            respond("400 Bad Request", [])
            yield b"<Code>InvalidRequest</Code><Message>Content-MD5 is required</Message>"
            return
        body = b"".join(self.app(request, respond))
        yield body[: self.cut_after]


@pytest.fixture
def bucket() -> Iterator[FaultyS3]:
    app = FaultyS3()
    server = make_server("127.0.0.1", 0, app, threaded=True)
    Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    app.url = f"http://127.0.0.1:{server.port}"
    httpx.put(f"{app.url}/ours", trust_env=False, timeout=60).raise_for_status()
    yield app
    server.shutdown()
    server.server_close()


@pytest.fixture
def site(bucket: FaultyS3, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    environment = {
        "AWS_ACCESS_KEY_ID": "dummy",
        "AWS_SECRET_ACCESS_KEY": "dummy",
        "AWS_REGION": "us-east-1",
        "AWS_ENDPOINT_URL": bucket.url,
    }
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(s3, "MAX_RETRIES", 0)
    return Site(tmp_path, environment, verify_bytes=1, to=f"s3://ours/{tmp_path.name}/my backup")


@pytest.mark.extended
def test_s3_backup_can_be_repaired_and_restored(site: Site, tmp_path: Path) -> None:
    sha256 = site.play()
    site.back_up()
    site.open().store.write(file_name(sha256), [b"x" * 1_000], 1_000)
    assert cli("backup", "verify", site.settings.to)[0] == 1
    assert site.back_up().damaged == 1
    for suffix in ("/", "/snapshots/", f"/{site.latest.name}"):
        target = ("--data", tmp_path / "new", "--confirm", site.cluster[:8])
        code, output = cli("restore", site.settings.to + suffix, *target)
        assert code == 0, output
    assert is_intact(BlobStore(tmp_path / "new/blobs").path(sha256))


@pytest.mark.extended
def test_refused_deletes_are_only_a_warning(site: Site, bucket: FaultyS3) -> None:
    bucket.refused = {"DELETE": "403 Forbidden", "POST": "501 No bulk deletes"}
    for _ in range(8):
        site.play()
        progress = site.back_up()
    assert progress.stored == 8 and progress.warnings
    del bucket.refused["DELETE"]
    assert not site.back_up().warnings and len(site.open().snapshots()) == 6


@pytest.mark.extended
def test_corrupt_multipart_upload_keeps_the_stored_copy(site: Site) -> None:
    sha256, repository = site.add_file(s3.PART_BYTES + 1), site.open()
    repository.upload(sha256, site.blobs.path(sha256))
    damage(site.blobs.path(sha256), "rot")
    with pytest.raises((BlobError, BackupError)):
        repository.upload(sha256, site.blobs.path(sha256))
    repository.verify_file(sha256)


@pytest.mark.extended
def test_broken_download_resumes(site: Site, bucket: FaultyS3) -> None:
    sha256 = site.play(500_000)
    site.back_up()
    bucket.cut_after = 200_000
    site.open().verify_file(sha256)


@pytest.mark.extended
@pytest.mark.parametrize("status", ["403 Forbidden", "503 Unavailable"])
def test_refused_upload_fails_the_backup(site: Site, bucket: FaultyS3, status: str) -> None:
    site.play()
    bucket.refused = {"PUT": status}
    with pytest.raises(BackupError):
        site.back_up()


def test_requests_ignore_proxy_variables(site: Site, bucket: FaultyS3, monkeypatch) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        for name in ("ALL_PROXY", "HTTP_PROXY", "http_proxy"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{closed.getsockname()[1]}")
        for name in ("NO_PROXY", "no_proxy"):
            monkeypatch.delenv(name, raising=False)
        open_destination(site.settings, site.environment).snapshots()


def test_credential_requests_bypass_the_proxy() -> None:
    options = s3.select_proxy_options(parse_proxy("http://proxy.example:3128"))
    assert "169.254.0.0/16" in options["proxy_excludes"].split(",")


def test_requests_use_the_proxy(site: Site, bucket: FaultyS3) -> None:
    bucket.refused = {"GET": "403 Forbidden"}
    with pytest.raises(BackupError):
        open_destination(site.settings, site.environment, parse_proxy(bucket.url)).snapshots()
    assert bucket.proxied
    socks = parse_proxy(bucket.url.replace("http", "socks5"))
    with pytest.raises(BackupUsageError):
        open_destination(site.settings, site.environment, socks)


@pytest.mark.extended
@pytest.mark.parametrize(
    "change",
    [{"AWS_ACCESS_KEY_ID": ""}, {"AWS_ACCESS_KEY_ID": "key\n"}, {"AWS_ENDPOINT_URL": "127.0.0.1"}],
)
def test_invalid_environment_is_rejected_on_open(site: Site, change: dict[str, str]) -> None:
    with pytest.raises(BackupUsageError):
        open_destination(site.settings, site.environment | change)


def test_redirect_to_another_region_names_the_variable(bucket: FaultyS3) -> None:
    bucket.refused = {"GET": "301 Moved Permanently"}
    environment = dict.fromkeys(s3.REQUIRED_VARIABLES, "dummy") | {"AWS_ENDPOINT_URL": bucket.url}
    store = s3.BucketStore("s3://ours/backup", environment, None, machine_role=False)
    with pytest.raises(BackupError, match="Set AWS_REGION"):
        list(store.list("snapshots"))


def test_error_gives_the_reason_of_the_store(site: Site) -> None:
    store = s3.BucketStore("s3://absent/backup", site.environment, None, machine_role=False)
    for request in (store.list("snapshots"), store.read("files/00/00")):
        with pytest.raises(BackupError, match=r"NoSuchBucket: .*not exist\. Check") as caught:
            list(request)
        assert not isinstance(caught.value, ObjectLostError)


@pytest.mark.extended
def test_download_outlasts_a_brief_outage(site: Site, bucket: FaultyS3, monkeypatch) -> None:
    sha256 = site.play()
    site.back_up()
    monkeypatch.setattr(s3, "MAX_RETRIES", MAX_RETRIES)
    monkeypatch.setattr(s3, "MAX_BACKOFF", s3.MIN_BACKOFF)
    bucket.refused = {"GET": "503 Slow Down"}
    Timer(2, bucket.refused.clear).start()
    site.open().verify_file(sha256)


@pytest.mark.extended
def test_object_lock_error_names_a_fix_that_works(
    site: Site, bucket: FaultyS3, monkeypatch
) -> None:
    def write(size: int) -> None:
        store = s3.BucketStore(site.settings.to, os.environ, None, machine_role=False)
        store.write("object", [bytes(size)], size)

    bucket.has_object_lock = True
    with pytest.raises(BackupError, match="AWS_CHECKSUM_ALGORITHM=sha256"):
        write(1)
    monkeypatch.setenv("AWS_CHECKSUM_ALGORITHM", "sha256")
    write(1)
    write(s3.PART_BYTES + 1)
