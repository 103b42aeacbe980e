"""Certificates: who is let in, who is not, and for how long. Handshakes in memory, no socket."""

import contextlib
import datetime as dt
import ssl

import pytest

from ringrift.node.net import certificates

NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)


class Cluster:
    """A root, one voter's intermediate, and whoever asks for a certificate."""

    def __init__(self) -> None:
        self.root = certificates.create_root(NOW)
        self.signer = certificates.new_signer(self.root, "v", NOW)

    def context(
        self,
        node: str,
        *,
        server: bool,
        now: dt.datetime = NOW,
        signer: certificates.Authority | None = None,
        key: certificates.PrivateKey | None = None,
    ) -> ssl.SSLContext:
        signer, key = signer or self.signer, key or certificates.new_key()
        certificate = certificates.issue_certificate(signer, node, key.public_key(), now)
        return certificates.tls_context(
            server=server,
            root=self.root.certificate,
            chain=certificates.encode_certificates(certificate, signer.certificate),
            key=certificates.encode_key(key),
        )


def handshake(
    server: ssl.SSLContext, client: ssl.SSLContext
) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """Shake hands in memory; raises what either side raises."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    one = server.wrap_bio(to_server, to_client, server_side=True)
    other = client.wrap_bio(to_client, to_server)
    for _ in range(6):
        for side in (other, one):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
    one.do_handshake()
    return one, other


def subject(side: ssl.SSLObject) -> certificates.Subject:
    certificate = side.getpeercert(binary_form=True)
    assert certificate is not None
    return certificates.read_subject(certificates.x509.load_der_x509_certificate(certificate))


@pytest.fixture(scope="module")
def cluster() -> Cluster:
    return Cluster()


def test_both_sides_learn_who_the_other_is(cluster: Cluster) -> None:
    key = certificates.new_key()
    server = cluster.context("v", server=True)
    client = cluster.context("gpu-1", server=False, key=key)
    one, other = handshake(server, client)
    assert subject(one) == certificates.Subject("gpu-1", certificates.fingerprint(key.public_key()))
    assert subject(other).node == "v"
    assert one.selected_alpn_protocol() == certificates.ALPN_PEER
    assert one.version() == "TLSv1.3"


def test_who_has_no_certificate_is_nobody(cluster: Cluster) -> None:
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.load_verify_locations(
        cadata=certificates.encode_certificates(cluster.root.certificate).decode()
    )
    one, other = handshake(cluster.context("v", server=True), client)
    assert one.getpeercert(binary_form=True) is None
    assert subject(other).node == "v"


@pytest.mark.parametrize("who", ["a stranger", "late", "early", "a node that signs"])
def test_others_are_refused(cluster: Cluster, who: str) -> None:
    server = cluster.context("v", server=True)
    match who:
        case "a stranger":
            client = Cluster().context("gpu-1", server=False)
            client.verify_mode = ssl.CERT_NONE
        case "late":
            client = cluster.context("gpu-1", server=False, now=NOW - dt.timedelta(days=31))
        case "early":
            client = cluster.context("gpu-1", server=False, now=NOW + dt.timedelta(hours=25))
        case _:
            key = certificates.new_key()
            node = certificates.issue_certificate(cluster.signer, "gpu-1", key.public_key(), NOW)
            client = cluster.context("v", server=False, signer=certificates.Authority(key, node))
    with pytest.raises(ssl.SSLError, match=r"certificate|alert"):
        handshake(server, client)


def test_a_clock_that_is_a_day_behind_is_let_in(cluster: Cluster) -> None:
    early = cluster.context("gpu-1", server=False, now=NOW + dt.timedelta(hours=23))
    handshake(cluster.context("v", server=True), early)


def test_an_intermediate_signs_nodes_and_no_further_intermediate(cluster: Cluster) -> None:
    further = certificates.new_signer(cluster.signer, "x", NOW)
    client = cluster.context("gpu-1", server=False, signer=further)
    with pytest.raises(ssl.SSLError):
        handshake(cluster.context("v", server=True), client)


def test_renewal_is_due_at_two_thirds_of_the_life(cluster: Cluster) -> None:
    certificate = certificates.issue_certificate(
        cluster.signer, "n", certificates.new_key().public_key(), NOW
    )
    assert not certificates.is_renewal_due(certificate, NOW + dt.timedelta(days=19, hours=23))
    assert certificates.is_renewal_due(certificate, NOW + dt.timedelta(days=20))


def test_nothing_is_good_for_longer_than_who_signed_it(cluster: Cluster) -> None:
    end = cluster.signer.certificate.not_valid_after_utc
    key = certificates.new_key().public_key()
    near = certificates.issue_certificate(cluster.signer, "n", key, end - dt.timedelta(days=3))
    assert near.not_valid_after_utc == end
    late = certificates.new_signer(cluster.root, "v", NOW + dt.timedelta(days=3000)).certificate
    assert late.not_valid_after_utc == cluster.root.certificate.not_valid_after_utc
    with pytest.raises(certificates.CertificateError, match="The right to sign ended on"):
        certificates.issue_certificate(cluster.signer, "n", key, end)


def test_a_certificate_from_the_future_is_to_be_renewed_at_once(cluster: Cluster) -> None:
    key = certificates.new_key().public_key()
    ahead = certificates.issue_certificate(cluster.signer, "n", key, NOW + dt.timedelta(days=300))
    assert certificates.is_renewal_due(ahead, NOW)


def test_a_clock_that_was_never_set_founds_no_cluster() -> None:
    with pytest.raises(certificates.CertificateError, match="clock says 1970-01-01; set it first"):
        certificates.create_root(dt.datetime(1970, 1, 1, tzinfo=dt.UTC))


def test_keys_and_certificates_are_read_back(cluster: Cluster) -> None:
    key = certificates.new_key()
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
def test_damaged_pem_is_refused_in_one_sentence(cluster: Cluster, length: int) -> None:
    for read, pem in (
        (certificates.read_key, certificates.encode_key(certificates.new_key())),
        (
            certificates.read_certificates,
            certificates.encode_certificates(cluster.root.certificate),
        ),
        (certificates.verify_csr, certificates.create_csr(certificates.new_key(), "n")),
    ):
        with pytest.raises(certificates.CertificateError) as refused:
            read(pem[:length])
        assert str(refused.value).endswith(".")


def test_a_request_must_be_signed_by_its_own_key() -> None:
    pem = certificates.create_csr(certificates.new_key(), "n")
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


def test_a_certificate_without_a_node_names_none(cluster: Cluster) -> None:
    with pytest.raises(certificates.CertificateError):
        certificates.read_subject(cluster.root.certificate)
