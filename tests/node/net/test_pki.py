"""Certificate issuance, validity and in-memory TLS handshakes."""

import contextlib
import datetime as dt
import ssl

import pytest

from ringrift.wire import certificates

NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)


class Cluster:
    """A root and an intermediate authority that issue TLS contexts."""

    def __init__(self) -> None:
        self.root = certificates.create_root(NOW)
        self.signer = certificates.create_signer(self.root, "v", NOW)

    def context(
        self,
        node: str,
        *,
        server: bool,
        now: dt.datetime = NOW,
        signer: certificates.Authority | None = None,
        key: certificates.PrivateKey | None = None,
    ) -> ssl.SSLContext:
        signer, key = signer or self.signer, key or certificates.generate_key()
        certificate = certificates.issue_certificate(signer, node, key.public_key(), now)
        return certificates.create_tls_context(
            server=server,
            root=self.root.certificate,
            chain=certificates.encode_certificates(certificate, signer.certificate),
            key=certificates.encode_key(key),
        )


def handshake(
    server: ssl.SSLContext, client: ssl.SSLContext
) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """Perform a TLS handshake in memory, propagating errors from either side."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server_side = server.wrap_bio(to_server, to_client, server_side=True)
    client_side = client.wrap_bio(to_client, to_server)
    for _ in range(6):
        for side in (client_side, server_side):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
    server_side.do_handshake()
    return server_side, client_side


def subject(side: ssl.SSLObject) -> certificates.Subject:
    certificate = side.getpeercert(binary_form=True)
    assert certificate is not None
    return certificates.read_subject(certificates.x509.load_der_x509_certificate(certificate))


@pytest.fixture(scope="module")
def cluster() -> Cluster:
    return Cluster()


def test_handshake_authenticates_both_sides(cluster: Cluster) -> None:
    key = certificates.generate_key()
    server = cluster.context("v", server=True)
    client = cluster.context("gpu-1", server=False, key=key)
    server_side, client_side = handshake(server, client)
    assert subject(server_side) == certificates.Subject(
        "gpu-1", certificates.fingerprint(key.public_key())
    )
    assert subject(client_side).node == "v"
    assert server_side.selected_alpn_protocol() == certificates.ALPN_PEER
    assert server_side.version() == "TLSv1.3"


def test_client_certificate_is_optional(cluster: Cluster) -> None:
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.load_verify_locations(
        cadata=certificates.encode_certificates(cluster.root.certificate).decode()
    )
    server_side, client_side = handshake(cluster.context("v", server=True), client)
    assert server_side.getpeercert(binary_form=True) is None
    assert subject(client_side).node == "v"


@pytest.mark.parametrize("defect", ["foreign", "expired", "not yet valid", "signed by a node"])
def test_invalid_client_certificate_is_rejected(cluster: Cluster, defect: str) -> None:
    server = cluster.context("v", server=True)
    match defect:
        case "foreign":
            client = Cluster().context("gpu-1", server=False)
            client.verify_mode = ssl.CERT_NONE
        case "expired":
            client = cluster.context("gpu-1", server=False, now=NOW - dt.timedelta(days=31))
        case "not yet valid":
            client = cluster.context("gpu-1", server=False, now=NOW + dt.timedelta(hours=25))
        case _:
            key = certificates.generate_key()
            node = certificates.issue_certificate(cluster.signer, "gpu-1", key.public_key(), NOW)
            client = cluster.context("v", server=False, signer=certificates.Authority(key, node))
    with pytest.raises(ssl.SSLError, match=r"certificate|alert"):
        handshake(server, client)


def test_clock_skew_under_one_day_is_tolerated(cluster: Cluster) -> None:
    early = cluster.context("gpu-1", server=False, now=NOW + dt.timedelta(hours=23))
    handshake(cluster.context("v", server=True), early)


def test_intermediate_cannot_issue_intermediates(cluster: Cluster) -> None:
    further = certificates.create_signer(cluster.signer, "x", NOW)
    client = cluster.context("gpu-1", server=False, signer=further)
    with pytest.raises(ssl.SSLError):
        handshake(cluster.context("v", server=True), client)


def test_renewal_is_due_after_a_day_and_urgent_after_twenty(cluster: Cluster) -> None:
    certificate = certificates.issue_certificate(
        cluster.signer, "n", certificates.generate_key().public_key(), NOW
    )
    assert not certificates.is_renewal_due(certificate, NOW + dt.timedelta(hours=23))
    assert certificates.is_renewal_due(certificate, NOW + dt.timedelta(days=1))
    assert not certificates.is_renewal_urgent(certificate, NOW + dt.timedelta(days=19, hours=23))
    assert certificates.is_renewal_urgent(certificate, NOW + dt.timedelta(days=20))


def test_certificate_cannot_outlive_its_signer(cluster: Cluster) -> None:
    end = cluster.signer.certificate.not_valid_after_utc
    key = certificates.generate_key().public_key()
    near = certificates.issue_certificate(cluster.signer, "n", key, end - dt.timedelta(days=3))
    assert near.not_valid_after_utc == end
    late = certificates.create_signer(cluster.root, "v", NOW + dt.timedelta(days=3000)).certificate
    assert late.not_valid_after_utc == cluster.root.certificate.not_valid_after_utc
    with pytest.raises(certificates.CertificateError, match="expired"):
        certificates.issue_certificate(cluster.signer, "n", key, end)


def test_not_yet_valid_certificate_is_due_for_renewal(cluster: Cluster) -> None:
    key = certificates.generate_key().public_key()
    ahead = certificates.issue_certificate(cluster.signer, "n", key, NOW + dt.timedelta(days=300))
    assert certificates.is_renewal_due(ahead, NOW)


def test_root_creation_fails_if_clock_is_unset() -> None:
    with pytest.raises(certificates.CertificateError, match="1970-01-01"):
        certificates.create_root(dt.datetime(1970, 1, 1, tzinfo=dt.UTC))


def test_keys_and_certificates_round_trip(cluster: Cluster) -> None:
    key = certificates.generate_key()
    assert certificates.fingerprint(
        certificates.read_key(certificates.encode_key(key)).public_key()
    ) == certificates.fingerprint(key.public_key())
    both = certificates.read_certificates(
        certificates.encode_certificates(cluster.signer.certificate, cluster.root.certificate)
    )
    assert both == [cluster.signer.certificate, cluster.root.certificate]
    assert len(certificates.root_fingerprint(cluster.root.certificate)) == 64
    assert certificates.fingerprint(
        certificates.verify_csr(certificates.create_csr(key, "n"))
    ) == certificates.fingerprint(key.public_key())


@pytest.mark.parametrize("length", [0, 40, 200])
def test_truncated_pem_is_rejected(cluster: Cluster, length: int) -> None:
    for read, pem in (
        (certificates.read_key, certificates.encode_key(certificates.generate_key())),
        (
            certificates.read_certificates,
            certificates.encode_certificates(cluster.root.certificate),
        ),
        (certificates.verify_csr, certificates.create_csr(certificates.generate_key(), "n")),
    ):
        with pytest.raises(certificates.CertificateError) as refused:
            read(pem[:length])
        assert str(refused.value).endswith(".")


def test_csr_with_invalid_signature_is_rejected() -> None:
    pem = certificates.create_csr(certificates.generate_key(), "n")
    der = bytearray(
        certificates.x509.load_pem_x509_csr(pem).public_bytes(
            certificates.serialization.Encoding.DER
        )
    )
    der[-5] ^= 1
    forged = certificates.x509.load_der_x509_csr(bytes(der)).public_bytes(
        certificates.serialization.Encoding.PEM
    )
    with pytest.raises(certificates.CertificateError):
        certificates.verify_csr(forged)


def test_certificate_without_node_id_has_no_subject(cluster: Cluster) -> None:
    with pytest.raises(certificates.CertificateError):
        certificates.read_subject(cluster.root.certificate)
