"""Store backup objects in an S3-compatible bucket."""

import html
import re
from collections.abc import Generator, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import timedelta
from itertools import chain
from typing import TYPE_CHECKING, Any, cast
from urllib.parse import urlsplit

import obstore
from obstore.exceptions import BaseError
from obstore.store import S3Store

from ringrift.node.data.backup.store import (
    MAX_CONCURRENT_REQUESTS,
    BackupError,
    BackupUsageError,
    ObjectInfo,
    ObjectMissingError,
)
from ringrift.wire.proxy import Proxy
from ringrift.wire.redaction import REDACTOR
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from obstore import GetOptions, ObjectMeta
    from obstore.store import ClientConfig, S3Config

REQUIRED_VARIABLES = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_VARIABLES = {
    "AWS_ACCESS_KEY_ID": "access_key_id",
    "AWS_SECRET_ACCESS_KEY": "secret_access_key",
    "AWS_SESSION_TOKEN": "session_token",
    "AWS_REGION": "region",
    "AWS_ENDPOINT_URL": "endpoint",
    # Object Lock requires it. It is not the default, because some stores reject the header.
    "AWS_CHECKSUM_ALGORITHM": "checksum_algorithm",
}
_FIXES = {
    "AuthorizationHeaderMalformed": "Check AWS_REGION",
    "AccessDenied": "Check the permissions of AWS_ACCESS_KEY_ID",
    "ExpiredToken": "Renew AWS_SESSION_TOKEN",
    "InvalidAccessKeyId": "Check AWS_ACCESS_KEY_ID",
    "InvalidToken": "Check AWS_SESSION_TOKEN",
    "NoSuchBucket": "Check the bucket's name and AWS_ENDPOINT_URL",
    "RequestTimeTooSkewed": "Synchronize this machine's clock",
    "SignatureDoesNotMatch": "Check AWS_SECRET_ACCESS_KEY",
}
MAX_RETRIES = 1_000
"""High enough that only `RETRY_TIMEOUT` ends the retries."""
MAX_FIRST_RETRIES = 5
"""The limit until the store has responded once, so that a wrong endpoint fails within seconds."""
RETRY_TIMEOUT = timedelta(minutes=2)
MIN_BACKOFF = timedelta(milliseconds=200)
MAX_BACKOFF = timedelta(seconds=5)
READ_TIMEOUT = timedelta(seconds=60)
"""Downloads may take any time, but fail if they receive no data for this long."""
PART_TIMEOUT = timedelta(minutes=15)
"""An upload receives nothing until a whole part is sent, so it needs a longer timeout."""
PART_BYTES = 5 << 20
CONCURRENT_PARTS = 2
BLOCK_BYTES = 64 << 10


def select_proxy_options(proxy: Proxy | None) -> ClientConfig:
    """Return the options that send S3 requests through `proxy`, and through no other."""
    if proxy is None:
        # Only an explicit proxy keeps the library from reading ALL_PROXY and HTTPS_PROXY.
        return {"proxy_url": "http://unused.invalid", "proxy_excludes": "*,0.0.0.0/0,::/0"}
    if proxy.scheme != "http":
        raise BackupUsageError(
            "S3 backups cannot use a SOCKS proxy: set peers.proxy to an http:// proxy"
        )
    # Through a proxy, the credential service would return the role of the proxy's machine.
    return {"proxy_url": proxy.secret_url(), "proxy_excludes": "169.254.0.0/16,fd00:ec2::/32"}


class BucketStore:
    """A `Store` at `s3://BUCKET/PREFIX`, with credentials from `environment`."""

    max_lookups = MAX_CONCURRENT_REQUESTS

    def __init__(
        self, url: str, environment: Mapping[str, str], proxy: Proxy | None, *, machine_role: bool
    ) -> None:
        self.location = url
        # Without credentials, the library would query the instance metadata service.
        if not machine_role and not all(map(environment.get, REQUIRED_VARIABLES)):
            raise BackupUsageError(
                f"No credentials for {url}: set {' and '.join(REQUIRED_VARIABLES)}"
            )
        config = {key: environment[v] for v, key in _VARIABLES.items() if environment.get(v)}
        _check_config(config)
        self._has_region = "region" in config
        options: ClientConfig = {
            "allow_http": config.get("endpoint", "").startswith("http://"),
            "timeout": timedelta(days=1),
            **select_proxy_options(proxy),
        }

        def connect(read_timeout: timedelta, max_retries: int) -> S3Store:
            return S3Store.from_url(
                url,
                # Some S3-compatible stores do not implement bulk deletes.
                config=cast("S3Config", {**config, "disable_bulk_delete": True}),
                client_options={**options, "read_timeout": read_timeout},
                retry_config={
                    "max_retries": max_retries,
                    "retry_timeout": RETRY_TIMEOUT,
                    "backoff": {"init_backoff": MIN_BACKOFF, "max_backoff": MAX_BACKOFF, "base": 3},
                },
            )

        with self._map_errors():
            self._client = connect(READ_TIMEOUT, MAX_RETRIES)
            self._uploader = connect(PART_TIMEOUT, MAX_RETRIES)
            self._lister = connect(READ_TIMEOUT, min(MAX_FIRST_RETRIES, MAX_RETRIES))

    def list(self, prefix: str) -> Iterator[ObjectInfo]:
        with self._map_errors():
            pages = cast(Any, obstore).list(self._lister, prefix, chunk_size=1_000)
            for meta in cast("Iterator[ObjectMeta]", chain.from_iterable(pages)):
                yield ObjectInfo(meta["path"], meta["size"], meta["last_modified"].timestamp())
        self._lister = self._client

    def stat(self, name: str) -> ObjectInfo | None:
        with self._map_errors(), suppress(FileNotFoundError):
            meta = obstore.head(self._client, name)
            return ObjectInfo(name, meta["size"], meta["last_modified"].timestamp())
        return None

    def read(self, name: str) -> Iterator[bytes]:
        """Yield an object's blocks, resuming after errors while each attempt makes progress."""
        received = 0
        while True:
            offset = received
            try:
                for block in self._read_from(name, offset):
                    received += len(block)
                    yield block
                return
            except BackupError:
                if received == offset:
                    raise

    def write(self, name: str, blocks: Iterable[bytes], size: int) -> None:
        content = b"".join(blocks) if size <= PART_BYTES else blocks
        with self._map_errors():
            obstore.put(
                self._uploader,
                name,
                content,
                chunk_size=PART_BYTES,
                max_concurrency=CONCURRENT_PARTS,
            )

    def delete(self, name: str) -> None:
        with self._map_errors(), suppress(FileNotFoundError):
            obstore.delete(self._client, name)

    def _read_from(self, name: str, offset: int) -> Iterator[bytes]:
        options: GetOptions = {"range": {"offset": offset}} if offset else {}
        with self._map_errors():
            try:
                response = obstore.get(self._client, name, options=options)
            except FileNotFoundError as error:
                if _find_element(str(error), "Code") == "NoSuchBucket":
                    raise
                raise ObjectMissingError(f"{self.location}/{name} is missing") from error
            for block in response.stream(BLOCK_BYTES):
                yield bytes(block)

    @contextmanager
    def _map_errors(self) -> Generator[None]:
        try:
            yield
        except (BaseError, OSError, ValueError, RuntimeError) as error:
            reason = _describe_error(REDACTOR.redact(str(error))) or type(error).__name__
            if "redirect" in reason.lower() and not self._has_region:
                reason += ". Set AWS_REGION to the bucket's region"
            raise BackupError(f"Cannot access {self.location}: {reason}") from error


def _describe_error(text: str) -> str:
    """Return the store's own reason and its fix or, without a reply, the library's summary."""
    if not (code := _find_element(text, "Code")):
        return printable(text.partition("\n")[0])[:400]
    reason = ": ".join(filter(None, [code, _find_element(text, "Message").rstrip(".")]))
    # S3 reports a missing checksum with the generic code InvalidRequest.
    if "content-md5" in reason.lower():
        return f"{reason}. Set AWS_CHECKSUM_ALGORITHM=sha256 in the environment"
    return f"{reason}. {_FIXES[code]}" if code in _FIXES else reason


def _find_element(text: str, tag: str) -> str:
    match = re.search(f"<{tag}>([^<]*)</{tag}>", text)
    return "" if match is None else printable(html.unescape(match[1]))[:300]


def _check_config(config: Mapping[str, str]) -> None:
    """Reject values that are invalid in an HTTP request; the library panics on them."""
    for variable, key in _VARIABLES.items():
        value = config.get(key, "")
        if not (value.isascii() and value.isprintable()) or value != value.strip():
            raise BackupUsageError(f"Invalid {variable}: remove whitespace and special characters")
    if "endpoint" not in config:
        return
    with suppress(ValueError):
        url = urlsplit(config["endpoint"])
        if url.scheme in ("http", "https") and url.hostname and url.port != 0:
            return
    raise BackupUsageError("Invalid AWS_ENDPOINT_URL: expected https://HOST[:PORT]")
