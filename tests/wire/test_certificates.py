"""What each kind of certificate may be used for, and when."""

import datetime as dt

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from ringrift.wire import certificates as certs

NOW = certs.EARLIEST_VALID_TIME
SECOND = dt.timedelta(seconds=1)
KEY = certs.generate_key().public_key()


@pytest.fixture
def root() -> certs.Authority:
    return certs.create_root(NOW)


@pytest.fixture
def signer(root) -> certs.Authority:
    return certs.create_signer(root, "v", NOW)


def test_each_level_has_only_the_authority_that_it_needs(root, signer):
    chain = [root.certificate, signer.certificate, certs.issue_certificate(signer, "n", KEY, NOW)]
    limits = [it.extensions.get_extension_for_class(x509.BasicConstraints).value for it in chain]
    assert [(it.ca, it.path_length) for it in limits] == [(True, 1), (True, 0), (False, None)]
    assert all(extension.critical for it in chain for extension in it.extensions)
    usage = signer.certificate.extensions.get_extension_for_class(x509.KeyUsage).value
    assert usage.public_bytes().hex() == "03020106"  # only keyCertSign and cRLSign


def test_member_that_is_named_like_a_signer_is_not_a_signer(root, signer):
    for certificate in root.certificate, certs.issue_certificate(signer, "voter v", KEY, NOW):
        with pytest.raises(certs.CertificateError):
            certs.read_signer_id(certificate)


@pytest.mark.parametrize("uris", [["other:n"], ["ringrift:n", "ringrift:m"]])
def test_certificate_must_name_exactly_one_member(signer, uris):
    name = signer.certificate.subject
    names = x509.SubjectAlternativeName(map(x509.UniformResourceIdentifier, uris))
    builder = x509.CertificateBuilder(name, name, KEY, 1).not_valid_before(NOW).not_valid_after(NOW)
    certificate = builder.add_extension(names, critical=True).sign(signer.key, hashes.SHA256())
    for read in certs.read_subject, certs.read_signer_id:
        with pytest.raises(certs.CertificateError):
            read(certificate)


@pytest.mark.parametrize(
    ("check", "days"),
    [
        (certs.is_valid_at, -1),
        (certs.is_renewal_due, 1),
        (certs.is_renewal_urgent, 20),
        (certs.has_expired, 30),
    ],
)
def test_certificate_lifecycle(signer, check, days):
    certificate = certs.issue_certificate(signer, "n", KEY, NOW)
    moment = NOW + dt.timedelta(days=days)
    assert [check(certificate, at) for at in (moment - SECOND, moment)] == [False, True]


def test_signer_issues_until_it_expires(signer):
    end = signer.certificate.not_valid_after_utc
    assert certs.is_valid_at(certs.issue_certificate(signer, "n", KEY, end - SECOND), end)
    with pytest.raises(certs.CertificateError):
        certs.issue_certificate(signer, "n", KEY, end)
