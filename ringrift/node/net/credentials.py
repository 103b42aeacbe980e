"""Keeps a node's own key and certificates, and renews them at two thirds of their life.

tls/root.pem      the cluster's root certificate: whom to trust
tls/node.key      this node's key, mode 0600; never leaves the machine
tls/node.pem      its certificate and the intermediate that signed it
tls/signer.*      a voter's intermediate: key and certificate with which it lets nodes in
"""

import datetime as dt
import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Protocol

import httpx
import msgspec
import structlog
from cryptography import x509
from cryptography.exceptions import InvalidSignature

from ringrift.node.health.clocks import ClockSkew
from ringrift.node.net import certificates
from ringrift.node.net.access import RENEW_PATH, RequestError, check_membership
from ringrift.node.net.certificates import Subject, read_server_subject
from ringrift.node.net.mesh import Address
from ringrift.node.net.tls import TlsContexts
from ringrift.node.runtime.clock import BlockingRunner, Clock
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.state.members import NODE_ROLES, Role
from ringrift.node.state.state import ClusterState
from ringrift.train.base.artifacts import create_directory, fsync_descriptor, fsync_path
from ringrift.wire.decoding import json_decoder
from ringrift.wire.join import Place, RenewReply, RenewRequest
from ringrift.wire.proxy import Proxy
from ringrift.wire.tunnel import AsyncTransport
from ringrift.wire.views import Advice, ErrorView, FixStep

ROOT, KEY, CHAIN = "root.pem", "node.key", "node.pem"
SIGNER_KEY, SIGNER = "signer.key", "signer.pem"
CHECK_INTERVAL_S = 30.0
MIN_BACKOFF_S, MAX_BACKOFF_S = 2.0, 300.0
"""Between two tries of what does not go well; doubled every time."""
UNHEALTHY_DAYS = 5.0
SIGNER_WARNING_DAYS = 60.0
"""Before the end of a voter's right to sign, from when on it asks for a new one."""
MAX_ADDRESSES_TRIED = 8
RESPONSE_TIMEOUT_S = 5.0
MAX_RESPONSE_BYTES = 64 * 1024


@dataclass(frozen=True, slots=True)
class Credentials:
    """What proves who this node is; `signer` is there on voters that may sign."""

    root: x509.Certificate
    key: certificates.PrivateKey
    chain: list[x509.Certificate]
    signer: certificates.Authority | None = None

    @property
    def subject(self) -> certificates.Subject:
        """Whom the certificate names."""
        return certificates.read_subject(self.chain[0])

    def is_renewal_due(self, now: dt.datetime) -> bool:
        """Whether it is time for a new certificate: that of who signed it counts, too."""
        signers_good = all(certificates.is_valid_at(above, now) for above in self.chain[1:])
        return certificates.is_renewal_due(self.chain[0], now) or not signers_good

    def signer_days_left(self, now: dt.datetime) -> float | None:
        """For how many days more this node may sign; None if it has no such right."""
        if self.signer is None:
            return None
        return (self.signer.certificate.not_valid_after_utc - now) / dt.timedelta(days=1)

    def days_left(self, now: dt.datetime) -> float:
        """Days until the first certificate of the chain is no longer good."""
        end = min(certificate.not_valid_after_utc for certificate in self.chain)
        return (end - now) / dt.timedelta(days=1)

    def with_chain(self, chain: bytes) -> "Credentials":
        """These with a new certificate (PEM, with its chain).

        Raises CertificateError when that is not for the same key, or would not be accepted.
        """
        new = certificates.read_certificates(chain)
        if certificates.read_subject(new[0]) != self.subject:
            raise certificates.CertificateError("The new certificate is somebody else's.")
        try:
            for certificate, issuer in zip(new, [*new[1:], self.root], strict=True):
                certificate.verify_directly_issued_by(issuer)
        except (ValueError, TypeError, InvalidSignature) as error:
            raise certificates.CertificateError(
                "The new certificate is not of this cluster."
            ) from error
        return replace(self, chain=new)

    def contexts(self) -> TlsContexts:
        """What TLS needs; blocks for a moment."""
        chain, key = (
            certificates.encode_certificates(*self.chain),
            certificates.encode_key(self.key),
        )
        context = partial(certificates.tls_context, root=self.root, chain=chain, key=key)
        return TlsContexts(
            server=context(server=True),
            client=context(server=False),
            https=context(server=False, alpn=certificates.ALPN_HTTP),
        )


def create_cluster_credentials(
    node: str, now: dt.datetime
) -> tuple[Credentials, certificates.Authority]:
    """The credentials of a new cluster's first voter, and its root, to be kept off-line."""
    root = certificates.create_root(now)
    return create_voter_credentials(root, node, now), root


def create_voter_credentials(
    root: certificates.Authority, node: str, now: dt.datetime
) -> Credentials:
    """The credentials of a voter for which whoever has the root key vouches."""
    signer, key = certificates.new_signer(root, node, now), certificates.new_key()
    certificate = certificates.issue_certificate(signer, node, key.public_key(), now)
    return Credentials(root.certificate, key, [certificate, signer.certificate], signer)


def write(directory: Path, credentials: Credentials) -> None:
    """Keep credentials in a directory that only this user may read."""
    create_directory(directory, 0o700)
    write_private_file(directory / KEY, certificates.encode_key(credentials.key))
    write_private_file(directory / ROOT, certificates.encode_certificates(credentials.root))
    if credentials.signer is not None:
        write_private_file(directory / SIGNER_KEY, certificates.encode_key(credentials.signer.key))
        write_private_file(
            directory / SIGNER, certificates.encode_certificates(credentials.signer.certificate)
        )
    # Last, since with it the rest is there too.
    write_private_file(directory / CHAIN, certificates.encode_certificates(*credentials.chain))


def read(directory: Path) -> Credentials | None:
    """The credentials in a directory, None where there are none.

    Raises CertificateError, naming the file and the way out, when they cannot be used.
    """
    if not (directory / CHAIN).exists():
        return None
    try:
        credentials = Credentials(
            certificates.read_certificates(_bytes_of(directory / ROOT))[0],
            certificates.read_key(_bytes_of(directory / KEY)),
            certificates.read_certificates(_bytes_of(directory / CHAIN)),
            _signer(directory),
        )
        key = certificates.fingerprint(credentials.key.public_key())
        if credentials.subject.fingerprint != key:
            raise certificates.CertificateError("The certificate is of another key.")
    except certificates.CertificateError as error:
        remedy = "Put it back from a backup, or join again with a new token in another --data."
        raise certificates.CertificateError(
            f"{directory} cannot be used: {error} {remedy}"
        ) from error
    return credentials


def _signer(directory: Path) -> certificates.Authority | None:
    if not (directory / SIGNER).exists():
        return None
    key = certificates.read_key(_bytes_of(directory / SIGNER_KEY))
    return certificates.Authority(
        key, certificates.read_certificates(_bytes_of(directory / SIGNER))[0]
    )


def write_private_file(path: Path, data: bytes) -> None:
    """Write a file of mode 0600, whole or not at all, durably."""
    temporary = path.with_name(f"{path.name}.{os.getpid()}.tmp")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(data)
        file.flush()
        fsync_descriptor(descriptor)
    temporary.replace(path)
    fsync_path(path.parent)


def _bytes_of(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise certificates.CertificateError(f"{path} cannot be read ({error.strerror}).") from error


@dataclass(frozen=True, slots=True)
class CertificateIssuer:
    """What is needed to sign: this node's id and credentials, the time, and if that is right."""

    node: str
    credentials: Callable[[], Credentials]
    now: Callable[[], dt.datetime]
    clocks: ClockSkew

    def require_signer(self) -> certificates.Authority:
        """What this node signs with; raises RequestError when it cannot."""
        signer = self.credentials().signer
        if signer is None or not certificates.is_valid_at(signer.certificate, self.now()):
            raise RequestError(503, f"{self.node} cannot sign certificates; ask another voter")
        if not self.clocks.may_sign():
            raise RequestError(503, f"{self.node} signs nothing: {self.clocks.describe_skew()}")
        return signer

    def issue_chain(self, member: str, key: certificates.PublicKey, role: Role) -> str:
        """A new certificate of a member with its chain (PEM), good for what its role does."""
        signer = self.require_signer()
        certificate = certificates.issue_certificate(
            signer, member, key, self.now(), server_auth=role in NODE_ROLES
        )
        return certificates.encode_certificates(certificate, signer.certificate).decode()


def read_csr_key(request: str) -> certificates.PublicKey:
    """The key that a signing request (PEM) is of; raises RequestError."""
    try:
        return certificates.verify_csr(request.encode())
    except certificates.CertificateError as error:
        raise RequestError(400, f"request: {error}") from error


log: structlog.stdlib.BoundLogger = structlog.get_logger("credentials")


class RenewalError(Exception):
    """What was asked of another node was not answered: one sentence, and the status of a
    refusal, None when there was no answer."""

    def __init__(self, reason: str, status: int | None = None) -> None:
        super().__init__(reason)
        self.status = status


PeerRequester = Callable[[str, Address, str, str, bytes], Awaitable[bytes]]
"""`ask(node, address, method, path, body)` at a node's port; raises RenewalError."""


REJECTED = Advice(
    kind="node_rejected",
    severity="problem",
    what="the cluster rejects this node",
    fix=(FixStep(text="Stop it, then join from an empty data directory with a new token"),),
)


class CredentialHolder(Protocol):
    """Whose credentials they are: the `Peers` of this node."""

    credentials: Credentials
    contexts: TlsContexts

    @property
    def clocks(self) -> ClockSkew: ...
    def is_trusted(self, subject: Subject, /) -> bool: ...
    def connected_peers(self) -> frozenset[str]: ...
    def dial_targets(self) -> Mapping[str, Sequence[Address]]: ...


@dataclass(slots=True)
class CertificateRenewer:
    """Keeps the credentials of `holder` good, in memory and in `directory`."""

    holder: CredentialHolder
    directory: Path
    state: Callable[[], ClusterState]
    send_request: PeerRequester
    now: Callable[[], dt.datetime]
    clock: Clock
    blocking: BlockingRunner
    renewed: int = 0

    async def run(self, pulse: LoopReporter) -> None:
        """Look at both until cancelled."""
        pause, trouble, away = MIN_BACKOFF_S, "", ""
        while True:
            self._report(pulse, trouble, away)
            await self.clock.sleep(pause)
            trouble, away = await self._renew(), await self._turned_away()
            pause = min(2 * pause, MAX_BACKOFF_S) if trouble or away else CHECK_INTERVAL_S

    def _report(self, pulse: LoopReporter, trouble: str, away: str) -> None:
        mine, now = self.holder.credentials, self.now()
        days, signs = mine.days_left(now), mine.signer_days_left(now)
        clock = self.holder.clocks.describe_skew()
        said = [f"the certificate is good for {days:.1f} days", clock, trouble]
        ends = signs is not None and signs < SIGNER_WARNING_DAYS
        unsigned = self.state().members.signers() == [] and self.state().index > 0
        if unsigned:
            said.append(
                "nobody in the cluster can sign certificates, so none will be renewed: run "
                "`ringrift operator authority --root FILE` on a voter, with the cluster's root key"
            )
        if ends:
            said.append(
                f"this voter may let others in for {max(signs or 0, 0):.0f} days more: run "
                "`ringrift operator authority --root FILE` here, with the cluster's root key"
            )
        pulse.report(
            {"days_left": round(days, 2), "renewed": self.renewed},
            away or "; ".join(filter(None, said)),
            healthy=days >= UNHEALTHY_DAYS and not (away or ends or clock or unsigned),
            advice=REJECTED if away else None,
        )

    async def _renew(self) -> str:
        """Renew the certificate if it is time; returns why that failed."""
        mine, now, clocks = self.holder.credentials, self.now(), self.holder.clocks
        signs = clocks.may_sign()
        if not signs:  # others still do, and by most clocks it is
            now -= dt.timedelta(seconds=clocks.offset_s())
        if not mine.is_renewal_due(now):
            return ""
        try:
            # One that a signer gives shortly before its own end would be good for no longer.
            lasting = signs and (mine.signer_days_left(now) or 0.0) >= certificates.NODE_DAYS
            try:
                chain = _own_chain(mine, now) if lasting else await self._ask_for_chain(mine)
            except RenewalError:
                if mine.signer is None or not signs:
                    raise
                chain = _own_chain(mine, now)
            await self._take(mine.with_chain(chain))
        except (RenewalError, certificates.CertificateError, msgspec.DecodeError) as error:
            return f"nobody renews the certificate: {error}"
        except OSError as error:
            return f"the new certificate cannot be kept: {error.strerror}"
        return ""

    async def _ask_for_chain(self, mine: Credentials) -> bytes:
        request = certificates.create_csr(mine.key, mine.subject.node).decode()
        body = msgspec.json.encode(RenewRequest(request))
        voters = self.state().voters
        answer = await self._ask_around("POST", RENEW_PATH, body, lambda node: node in voters)
        return json_decoder(RenewReply).decode(answer).chain.encode()

    async def _take(self, new: Credentials) -> None:
        contexts = await self.blocking(new.contexts)
        chain = certificates.encode_certificates(*new.chain)
        await self.blocking(lambda: write_private_file(self.directory / CHAIN, chain))
        # Streams that are open go on with the old one, which is still good for a while.
        self.holder.credentials, self.holder.contexts = new, contexts
        self.renewed += 1
        log.info("the certificate was renewed", until=str(new.chain[0].not_valid_after_utc))

    async def _turned_away(self) -> str:
        """Why no node talks to this one, by the state or by what another says."""
        state = self.state()
        away = check_membership(state, self.holder.credentials.subject) if state.index else None
        if away is not None:
            return away
        if self.holder.connected_peers() or not self.holder.dial_targets():
            return ""
        try:
            await self._ask_around("GET", "/health", b"", lambda node: True)
        except RenewalError as error:
            return str(error) if error.status == 403 else ""
        return ""

    async def _ask_around(
        self, method: str, path: str, body: bytes, first: Callable[[str], bool]
    ) -> bytes:
        """Ask one node after the other, `first` ones first; raises RenewalError if none answers."""
        me = self.holder.credentials.subject.node
        known = [
            (n, at) for n, places in self.holder.dial_targets().items() for at in places if n != me
        ]
        last = RenewalError("no address of another node is known")
        for node, at in sorted(known, key=lambda one: not first(one[0]))[:MAX_ADDRESSES_TRIED]:
            try:
                return await self.send_request(node, at, method, path, body)
            except RenewalError as error:
                # What a node says counts for more than that another one cannot be reached.
                last = error if error.status is not None or last.status is None else last
        raise last


def _own_chain(mine: Credentials, now: dt.datetime) -> bytes:
    """What a voter that may sign gives itself; raises CertificateError."""
    assert mine.signer is not None
    certificate = certificates.issue_certificate(
        mine.signer, mine.subject.node, mine.key.public_key(), now
    )
    return certificates.encode_certificates(certificate, mine.signer.certificate)


async def send_peer_request(
    holder: CredentialHolder,
    node: str,
    address: Address,
    method: str,
    path: str,
    body: bytes,
    proxy: Proxy | None = None,
) -> bytes:
    """Ask another node over HTTPS, with the certificate of `holder`; else see `Ask`."""
    place, headers = Place(*address), {"accept-encoding": "identity"}
    url = httpx.URL(scheme="https", host=place.host, port=place.port, path=path)
    transport = AsyncTransport(holder.contexts.https, proxy)
    try:
        async with (
            httpx.AsyncClient(
                transport=transport, timeout=RESPONSE_TIMEOUT_S, trust_env=False
            ) as client,
            client.stream(method, url, content=body, headers=headers) as answer,
        ):
            # Nothing that was asked is a secret; nothing that is answered is looked at before this.
            subject = read_server_subject(answer.extensions)
            if subject is None or subject.node != node or not holder.is_trusted(subject):
                raise RenewalError(f"who answers at {place} is not {node}")
            said = await _body(answer)
    except (httpx.TransportError, httpx.InvalidURL, UnicodeError) as error:
        raise RenewalError(f"{node} does not answer at {place} ({error})") from error
    if answer.status_code < 400:
        return said
    try:
        sentence = json_decoder(ErrorView).decode(said).error
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        sentence = f"{node} answers with status {answer.status_code}"
    raise RenewalError(sentence, answer.status_code)


async def _body(answer: httpx.Response) -> bytes:
    said = b""
    async for part in answer.aiter_raw():
        said += part
        if len(said) > MAX_RESPONSE_BYTES:
            raise RenewalError("the answer is too long")
    return said
