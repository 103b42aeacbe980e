"""Store this node's key and certificates, and renew them daily.

tls/root.pem      the cluster's root certificate
tls/node.key      this node's private key (mode 0600), which never leaves the machine
tls/node.pem      this node's certificate and the intermediate that signed it
tls/signer.*      a voter's intermediate key and certificate, used to sign member certificates
tls/root-location where `ringrift init` wrote the root key
"""

import datetime as dt
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Protocol

import httpx
import msgspec
import structlog
from cryptography import x509

from ringrift.base.backoff import compute_backoff_s
from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.writing import create_directory, write_private_file
from ringrift.cluster.state.members import NODE_ROLES, Role
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.clocks import ClockSkew
from ringrift.node.net.access import REISSUE_PATH, RENEW_PATH, check_membership
from ringrift.node.net.mesh import Address
from ringrift.node.net.racing import race_addresses
from ringrift.node.net.tls import TlsContexts
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire import certificates
from ringrift.wire.certificates import Subject, read_server_subject
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.requests import RequestError
from ringrift.wire.join import Place, ReissueRequest, RenewReply, RenewRequest
from ringrift.wire.problems import kinds
from ringrift.wire.proxy import Proxy
from ringrift.wire.signing import SigningKey
from ringrift.wire.transports import AsyncTransport
from ringrift.wire.views import ErrorView, FixStep, ProblemView

ROOT, KEY, CHAIN = "root.pem", "node.key", "node.pem"
SIGNER_KEY, SIGNER = "signer.key", "signer.pem"
CHECK_INTERVAL_S = 30.0
MIN_BACKOFF_S = 2.0
MAX_BACKOFF_S = 300.0
"""Bounds of the exponential backoff after a failed check."""
MAX_EXPIRED_BACKOFF_S = 10.0
"""The bound while the certificate has expired, because the quorum may be waiting for this node."""
REISSUE_INTERVAL_S = 600.0
"""The time between requests for a server name while the signer runs an earlier release."""
TOKEN_REQUIRED = 428
"""The status for a non-voter without a token."""
UNHEALTHY_DAYS = 5.0
SIGNER_WARNING_DAYS = 60.0
"""Warn when a voter's signing certificate expires within this many days."""
MAX_PEERS_TRIED = 8
RESPONSE_TIMEOUT_S = 5.0
MAX_RESPONSE_BYTES = 64 * 1024


@dataclass(frozen=True, slots=True)
class Credentials:
    """A member's key and certificates. `signer` is set on voters that can sign."""

    root: x509.Certificate
    key: certificates.PrivateKey
    chain: list[x509.Certificate]
    signer: certificates.Authority | None = None

    @property
    def subject(self) -> certificates.Subject:
        """The member ID and key fingerprint in the certificate."""
        return certificates.read_subject(self.chain[0])

    def derive_signing_key(self) -> SigningKey:
        """Return the key for evaluation panels, which needs no file of its own."""
        return SigningKey(self.key.private_numbers().private_value.to_bytes(32, "big"))

    def is_renewal_due(self, now: dt.datetime) -> bool:
        """Return whether the certificate is due for renewal or its signer is not valid."""
        signers_valid = all(
            certificates.is_valid_at(signer_cert, now) for signer_cert in self.chain[1:]
        )
        return certificates.is_renewal_due(self.chain[0], now) or not signers_valid

    def signer_days_left(self, now: dt.datetime) -> float | None:
        """Return the days until the signing certificate expires, or None if there is none."""
        if self.signer is None:
            return None
        return (self.signer.certificate.not_valid_after_utc - now) / dt.timedelta(days=1)

    def days_left(self, now: dt.datetime) -> float:
        """Return the days until the earliest expiry in the chain."""
        end = min(certificate.not_valid_after_utc for certificate in self.chain)
        return (end - now) / dt.timedelta(days=1)

    def with_chain(self, chain: bytes) -> Credentials:
        """Return a copy with a renewed PEM certificate chain.

        Raises:
            CertificateError: The chain has a different subject or root.
        """
        return replace(self, chain=certificates.read_renewed_chain(chain, self.subject, self.root))

    def create_tls_contexts(self) -> TlsContexts:
        """Create the TLS contexts. This does blocking file I/O."""
        chain, key = (
            certificates.encode_certificates(*self.chain),
            certificates.encode_key(self.key),
        )
        context = partial(certificates.create_tls_context, root=self.root, chain=chain, key=key)
        return TlsContexts(
            server=context(server=True),
            client=context(server=False),
            https=context(server=False, alpn=certificates.ALPN_HTTP),
        )


def create_cluster_credentials(
    node: str, now: dt.datetime, root: certificates.Authority | None = None
) -> tuple[Credentials, certificates.Authority]:
    """Create the first voter's credentials and, unless it is given, the root authority."""
    root = root or certificates.create_root(now)
    return create_voter_credentials(root, node, now), root


def create_voter_credentials(
    root: certificates.Authority, node: str, now: dt.datetime
) -> Credentials:
    """Use the root key to create a voter's credentials, including a signing certificate."""
    signer, key = certificates.create_signer(root, node, now), certificates.generate_key()
    certificate = certificates.issue_certificate(signer, node, key.public_key(), now)
    return Credentials(root.certificate, key, [certificate, signer.certificate], signer)


def write(directory: Path, credentials: Credentials) -> None:
    """Save credentials in a directory that only the current user can read."""
    create_directory(directory, 0o700)
    write_private_file(directory / KEY, certificates.encode_key(credentials.key))
    write_private_file(directory / ROOT, certificates.encode_certificates(credentials.root))
    if credentials.signer is not None:
        write_signer(directory, credentials.signer)
    else:  # An interrupted `init` may have left another cluster's.
        (directory / SIGNER).unlink(missing_ok=True)
    # Write the chain last, because its presence marks the directory as complete.
    write_private_file(directory / CHAIN, certificates.encode_certificates(*credentials.chain))


def write_signer(directory: Path, signer: certificates.Authority) -> None:
    """Save or replace a voter's signing key and certificate."""
    # A key without a certificate is ignored, so a crash cannot leave a mismatched pair.
    (directory / SIGNER).unlink(missing_ok=True)
    write_private_file(directory / SIGNER_KEY, certificates.encode_key(signer.key))
    write_private_file(directory / SIGNER, certificates.encode_certificates(signer.certificate))


def read(directory: Path) -> Credentials | None:
    """Load credentials from a directory, or return None if it has none.

    Raises:
        CertificateError: The files are unusable. The message explains how to recover.
    """
    if not (directory / CHAIN).exists():
        return None
    try:
        credentials = Credentials(
            certificates.read_certificates(_read_bytes(directory / ROOT))[0],
            certificates.read_key(_read_bytes(directory / KEY)),
            certificates.read_certificates(_read_bytes(directory / CHAIN)),
            _read_signer(directory),
        )
        key = certificates.fingerprint(credentials.key.public_key())
        if credentials.subject.fingerprint != key:
            raise certificates.CertificateError("The certificate does not match the private key.")
    except certificates.CertificateError as error:
        remedy = "Restore them from a backup, or join again with a new token and data directory."
        raise certificates.CertificateError(
            f"Invalid credentials in {directory}: {error} {remedy}"
        ) from error
    return credentials


def _read_signer(directory: Path) -> certificates.Authority | None:
    if not (directory / SIGNER).exists():
        return None
    key = certificates.read_key(_read_bytes(directory / SIGNER_KEY))
    return certificates.Authority(
        key, certificates.read_certificates(_read_bytes(directory / SIGNER))[0]
    )


def _read_bytes(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise certificates.CertificateError(f"Cannot read {path}: {error.strerror}.") from error


@dataclass(frozen=True, slots=True)
class CertificateIssuer:
    """Issues member certificates if this node has a valid signer and an accurate clock."""

    node: str
    credentials: Callable[[], Credentials]
    now: Callable[[], dt.datetime]
    clocks: ClockSkew

    def require_signer(self) -> certificates.Authority:
        """Return this node's signing authority. Raises `RequestError` if it cannot sign."""
        signer = self.credentials().signer
        if signer is None or not certificates.is_valid_at(signer.certificate, self.now()):
            raise RequestError(503, f"{self.node} cannot sign certificates; try another voter")
        self.require_accurate_clock()
        return signer

    def require_accurate_clock(self) -> None:
        """Raise `RequestError` if a certificate would get the wrong dates."""
        if not self.clocks.may_sign():
            raise RequestError(
                503, f"{self.node} cannot sign certificates: {self.clocks.describe_skew()}"
            )

    def issue_chain(self, member: str, key: certificates.PublicKey, role: Role) -> str:
        """Issue a certificate for a member's role and return the PEM chain."""
        signer = self.require_signer()
        certificate = certificates.issue_certificate(
            signer, member, key, self.now(), server_auth=role in NODE_ROLES
        )
        return certificates.encode_certificates(certificate, signer.certificate).decode()


def read_csr_key(request: str) -> certificates.PublicKey:
    """Return the public key in a PEM signing request. Raises `RequestError`."""
    try:
        return certificates.verify_csr(request.encode())
    except certificates.CertificateError as error:
        raise RequestError(400, f"Invalid request: {error}") from error


log: structlog.stdlib.BoundLogger = structlog.get_logger("credentials")


class RenewalError(Exception):
    """A request to a peer failed. `status` is the HTTP status, or None without a response."""

    def __init__(self, reason: str, status: int | None = None) -> None:
        super().__init__(reason)
        self.status = status


PeerRequester = Callable[[str, Address, str, str, bytes], Awaitable[bytes]]
"""Sends `(node, address, method, path, body)` to a peer port. Raises `RenewalError`."""


RENEW_SIGNER = (
    FixStep(
        "Copy the cluster's root key to the voter as ringrift-root.pem and run",
        ("operator", "authority", "--root", "ringrift-root.pem"),
    ),
    FixStep("Delete that copy and restart", ("restart",)),
)


REPLACE_VOTER_CERTIFICATE = (
    FixStep("Start a voter that can sign certificates; this voter then renews automatically"),
    FixStep(
        "If no signer is left, copy the cluster's root key here as ringrift-root.pem and run",
        RENEW_SIGNER[0].command,
    ),
    RENEW_SIGNER[1],
)


class CredentialHolder(Protocol):
    """The part of `Peers` that certificate renewal uses."""

    credentials: Credentials
    contexts: TlsContexts

    @property
    def clocks(self) -> ClockSkew: ...
    def is_trusted(self, subject: Subject, /) -> bool: ...
    def connected_peers(self) -> frozenset[str]: ...
    def list_contacts(self) -> Mapping[str, Sequence[Address]]: ...


@dataclass(slots=True)
class CertificateRenewer:
    """Renews this node's certificate, and stores the result in `holder` and `directory`.

    A certificate without a server name is replaced as soon as a signer can add the name.
    """

    holder: CredentialHolder
    directory: Path
    state: Callable[[], ClusterState]
    send_request: PeerRequester
    now: Callable[[], dt.datetime]
    clock: Clock
    blocking: BlockingRunner
    votes: bool = False
    renewed: int = 0
    _refusal: RenewalError | None = None
    _reissue_at: float = -math.inf

    async def run(self, reporter: LoopReporter) -> None:
        """Check certificate expiry and cluster membership until cancelled."""
        delay_s = MIN_BACKOFF_S
        failures = 0
        failure = rejection = ""
        while True:
            self._report(reporter, failure, rejection)
            await self.clock.sleep(delay_s)
            failure = await self.renew()
            rejection = await self._check_rejection()
            if failure or rejection:
                failures += 1
                is_waiting = self._has_expired() and not rejection
                max_s = MAX_EXPIRED_BACKOFF_S if is_waiting else MAX_BACKOFF_S
                delay_s = compute_backoff_s(failures, MIN_BACKOFF_S, max_s)
            else:
                failures = 0
                delay_s = CHECK_INTERVAL_S

    def _get_cluster_time(self) -> dt.datetime:
        """Return the local time or, if the local clock is wrong, the majority's time."""
        clocks = self.holder.clocks
        return self.now() - dt.timedelta(seconds=0 if clocks.may_sign() else clocks.offset_s())

    def _has_expired(self) -> bool:
        return certificates.has_expired(self.holder.credentials.chain[0], self._get_cluster_time())

    def _describe_expiry(self, failure: str) -> ProblemView:
        end = self.holder.credentials.chain[0].not_valid_after_utc
        because = f"it expired on {end:%Y-%m-%d}, and this machine's date is {self.now():%Y-%m-%d}"
        # A voter may have been demoted while it was off.
        needs_token = not self.votes or (
            self._refusal is not None and self._refusal.status == TOKEN_REQUIRED
        )
        return kinds.CERTIFICATE_EXPIRED.build(
            f"{because}; {failure}" if failure else because,
            fix=() if needs_token else REPLACE_VOTER_CERTIFICATE,
        )

    def _report(self, reporter: LoopReporter, failure: str, rejection: str) -> None:
        current, now = self.holder.credentials, self.now()
        days, signer_days = current.days_left(now), current.signer_days_left(now)
        clock = self.holder.clocks.describe_skew()
        messages = [f"the certificate is valid for {days:.1f} days", clock, failure]
        signer_expiring = signer_days is not None and signer_days < SIGNER_WARNING_DAYS
        no_signers = self.state().members.signers() == [] and self.state().index > 0
        if certificates.lacks_server_name(current.chain[0]):
            messages.append(
                "Prometheus cannot verify it until an upgraded signer reissues it automatically"
            )
        if no_signers:
            messages.append(
                "no node can sign certificates, so none will be renewed: run "
                "`ringrift operator authority --root FILE` on a voter, with the cluster's root key"
            )
        if signer_expiring:
            messages.append(
                f"this voter's signing certificate expires in {max(signer_days or 0, 0):.0f} "
                "days: run `ringrift operator authority --root FILE` here, with the root key"
            )
        reason = rejection or "; ".join(filter(None, messages))
        problem = None
        if rejection:
            problem = kinds.NODE_REJECTED.build(rejection)
        elif clock:  # A wrong clock also makes the remaining lifetimes wrong.
            problem = kinds.CLOCK_SKEW.build(clock, name="this node")
        elif self._has_expired():
            problem = self._describe_expiry(failure)
            reason = f"the certificate is invalid: {problem.because}"
        elif signer_expiring or days < UNHEALTHY_DAYS:
            fix = RENEW_SIGNER if signer_expiring else ()
            problem = kinds.CERTIFICATE_EXPIRING.build(reason, fix=fix)
        elif no_signers:
            problem = kinds.NO_SIGNER.build(reason)
        reporter.report(
            {"days_left": round(days, 2), "renewed": self.renewed}, reason, problem=problem
        )

    async def renew(self) -> str:
        """Renew the certificate if it is due. Return an error message, or an empty string."""
        self._refusal = None
        if self._has_expired():
            await self._load_replacement()
        current = self.holder.credentials
        now = self._get_cluster_time()
        may_sign = self.holder.clocks.may_sign()
        # A certificate cannot outlive its signer, so prefer a peer if ours expires soon.
        use_own_signer = (
            may_sign and (current.signer_days_left(now) or 0.0) >= certificates.NODE_DAYS
        )
        # Joining machines send their token only to a node that has signed its own certificate.
        needs_proof = use_own_signer and not certificates.is_issued_by_own_signer(current.chain[0])
        is_due = current.is_renewal_due(now) or needs_proof
        needs_name = certificates.lacks_server_name(current.chain[0])
        if not is_due and not (needs_name and self.clock.now() >= self._reissue_at):
            return ""
        try:
            try:
                chain = (
                    _renew_locally(current, now)
                    if use_own_signer
                    else await self._request_chain(current)
                )
            except RenewalError as error:
                self._refusal = error
                if current.signer is None or not may_sign:
                    raise
                chain = _renew_locally(current, now)
            new = current.with_chain(chain)
            self._reissue_at = self.clock.now() + REISSUE_INTERVAL_S
            if is_due or not certificates.lacks_server_name(new.chain[0]):
                await self._install(new)
        except (RenewalError, certificates.CertificateError, msgspec.DecodeError) as error:
            return f"cannot renew the certificate: {error}"
        except OSError as error:
            return f"cannot save the new certificate: {error.strerror}"
        return ""

    async def _load_replacement(self) -> None:
        """Use a certificate that `ringrift join` or `operator authority` has saved meanwhile."""
        # The environment monitor reports a file that is unreadable or invalid.
        with suppress(OSError, certificates.CertificateError):
            chain = await self.blocking(partial(_read_bytes, self.directory / CHAIN))
            saved = self.holder.credentials.with_chain(chain)
            if not certificates.has_expired(saved.chain[0], self.now()):
                await self._install(saved)

    async def _request_chain(self, current: Credentials) -> bytes:
        request = certificates.create_csr(current.key, current.subject.node).decode()
        if self._has_expired():
            path = REISSUE_PATH
            body = ReissueRequest(
                certificates.encode_certificates(*current.chain).decode(), request
            )
        else:
            path = RENEW_PATH
            body = RenewRequest(request)
        response = await self.try_peers("POST", path, msgspec.json.encode(body))
        return json_decoder(RenewReply).decode(response).chain.encode()

    async def _install(self, new: Credentials) -> None:
        contexts = await self.blocking(new.create_tls_contexts)
        chain = certificates.encode_certificates(*new.chain)
        await self.blocking(lambda: write_private_file(self.directory / CHAIN, chain))
        # Open connections keep using the old certificate.
        # A signing certificate may have arrived during the renewal.
        self.holder.credentials = replace(self.holder.credentials, chain=new.chain)
        self.holder.contexts = contexts
        self.renewed += 1
        log.info("certificate renewed", until=str(new.chain[0].not_valid_after_utc))

    async def _check_rejection(self) -> str:
        """Return why the cluster rejects this node, according to the state or a peer."""
        state = self.state()
        subject = self.holder.credentials.subject
        # Peers accept a new node before it has replayed its own admission.
        is_replaying = subject.node not in state.members.rows and self.holder.connected_peers()
        if state.index and not is_replaying and (rejection := check_membership(state, subject)):
            return rejection
        if self._has_expired():  # No other route responds to this node.
            refusal = self._refusal
            return str(refusal) if refusal is not None and refusal.status == 403 else ""
        if self.holder.connected_peers() or not self.holder.list_contacts():
            return ""
        try:
            await self.try_peers("GET", "/health", b"")
        except RenewalError as error:
            return str(error) if error.status == 403 else ""
        return ""

    async def try_peers(self, method: str, path: str, body: bytes) -> bytes:
        """Try each peer in turn, voters first. Raises `RenewalError` if all fail."""
        errors = [RenewalError("no peer addresses are known")]

        async def send(node: str, address: Address) -> bytes | RenewalError | None:
            try:
                return await self.send_request(node, address, method, path, body)
            except RenewalError as error:
                errors.append(error)
                return None if error.status is None else error

        for node, addresses in islice(self.holder.list_contacts().items(), MAX_PEERS_TRIED):
            response = await race_addresses(addresses, partial(send, node), self.clock)
            if isinstance(response, bytes):
                return response
        # A rejection is more informative than another response, and that than a failed connection.
        raise max(reversed(errors), key=lambda it: (it.status == 403, it.status is not None))


def _renew_locally(current: Credentials, now: dt.datetime) -> bytes:
    """Renew a voter's certificate with its own signer. Raises `CertificateError`."""
    assert current.signer is not None
    certificate = certificates.issue_certificate(
        current.signer, current.subject.node, current.key.public_key(), now
    )
    return certificates.encode_certificates(certificate, current.signer.certificate)


async def send_peer_request(
    holder: CredentialHolder,
    node: str,
    address: Address,
    method: str,
    path: str,
    body: bytes,
    proxy: Proxy | None = None,
) -> bytes:
    """Send an HTTPS request to a peer and return the response body. Raises `RenewalError`."""
    place, headers = Place(*address), {"accept-encoding": "identity"}
    url = httpx.URL(scheme="https", host=place.host, port=place.port, path=path)
    context = holder.contexts.https
    if path == REISSUE_PATH:  # The expired certificate would fail the handshake.
        context = certificates.create_anonymous_context(holder.credentials.root)
    transport = AsyncTransport(context, proxy)
    try:
        async with (
            httpx.AsyncClient(
                transport=transport, timeout=RESPONSE_TIMEOUT_S, trust_env=False
            ) as client,
            client.stream(method, url, content=body, headers=headers) as response,
        ):
            # The request contains no secrets. Verify the server before reading its response.
            subject = read_server_subject(response.extensions)
            if subject is None or subject.node != node or not holder.is_trusted(subject):
                raise RenewalError(f"the server at {place} is not {node}")
            content = await _read_body(response)
    except (httpx.TransportError, httpx.InvalidURL, UnicodeError) as error:
        raise RenewalError(f"cannot reach {node} at {place} ({error})") from error
    if response.status_code < 400:
        return content
    try:
        message = json_decoder(ErrorView).decode(content).error
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        message = f"{node} returned HTTP status {response.status_code}"
    raise RenewalError(message, response.status_code)


async def _read_body(response: httpx.Response) -> bytes:
    content = b""
    async for part in response.aiter_raw():
        content += part
        if len(content) > MAX_RESPONSE_BYTES:
            raise RenewalError(f"the response exceeds {MAX_RESPONSE_BYTES} bytes")
    return content
