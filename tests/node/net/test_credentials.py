"""Storage of credentials, and encoding of join tokens."""

import datetime as dt
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from hypothesis import given
from hypothesis import strategies as st

from ringrift.base.writing import write_private_file
from ringrift.node.net import credentials as own
from ringrift.wire import certificates
from ringrift.wire.join import Place, Token, TokenFormatError, read_token, write_token

NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)


def test_credentials_round_trip_with_private_permissions(tmp_path: Path) -> None:
    directory = tmp_path / "tls"
    assert own.read(directory) is None
    created, root = own.create_cluster_credentials("v", NOW)
    own.write(directory, created)
    read = own.read(directory)
    assert read is not None
    assert read.subject == created.subject == certificates.read_subject(created.chain[0])
    assert read.signer is not None
    assert created.signer is not None
    assert read.signer.certificate == created.signer.certificate
    assert {oct(path.stat().st_mode & 0o777) for path in directory.iterdir()} == {"0o600"}
    assert oct(directory.stat().st_mode & 0o777) == "0o700"
    # The root key is not stored.
    secret = certificates.encode_key(root.key)
    assert all(secret not in path.read_bytes() for path in directory.iterdir())
    assert not read.is_renewal_due(NOW)
    assert read.is_renewal_due(NOW + dt.timedelta(days=21))
    read.create_tls_contexts()


@pytest.mark.parametrize("name", [own.KEY, own.ROOT, own.CHAIN, own.SIGNER, own.SIGNER_KEY])
@pytest.mark.parametrize("damage", ["gone", "cut"])
def test_damaged_credentials_error_explains_recovery(
    tmp_path: Path, name: str, damage: str
) -> None:
    own.write(tmp_path, own.create_cluster_credentials("v", NOW)[0])
    path = tmp_path / name
    if damage == "cut":
        path.write_bytes(path.read_bytes()[:50])
    elif name in (own.CHAIN, own.SIGNER):
        return  # A directory without credentials or without a signer is valid.
    else:
        path.unlink()
    with pytest.raises(certificates.CertificateError, match="join again with a new token"):
        own.read(tmp_path)


def test_mismatched_certificate_and_key_are_rejected(tmp_path: Path) -> None:
    own.write(tmp_path, own.create_cluster_credentials("v", NOW)[0])
    write_private_file(tmp_path / own.KEY, certificates.encode_key(certificates.generate_key()))
    with pytest.raises(certificates.CertificateError, match="does not match"):
        own.read(tmp_path)


@pytest.mark.parametrize("name", [own.SIGNER_KEY, own.SIGNER])
def test_crash_while_replacing_a_signer_leaves_no_signer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    created, root = own.create_cluster_credentials("v", NOW)
    own.write(tmp_path, created)

    def crash(path: Path, content: bytes) -> None:
        if name == own.SIGNER_KEY or path.name != name:
            write_private_file(path, content)
        if path.name == name:
            raise OSError("power cut")

    monkeypatch.setattr(own, "write_private_file", crash)
    with pytest.raises(OSError):
        own.write_signer(tmp_path, certificates.create_signer(root, "v", NOW))
    assert own.read(tmp_path).signer is None


TOKEN = Token("ab" * 16, (Place("10.0.0.7", 8775), Place("::1", 1)), "PEM", bytes(range(32)))


def test_token_round_trip() -> None:
    encoded = write_token(TOKEN)
    assert read_token(encoded) == TOKEN
    assert read_token(f"  {encoded[:40]}\n{encoded[40:]}  ") == TOKEN
    assert encoded.isascii() and "=" not in encoded


@pytest.mark.parametrize(
    "pasted",
    [
        "\ufeff{text}\r\n",
        "Your token:\r\n\r\n{text}\r\n\r\nUntil Friday,\r\nAda",
        "ringrift join “{text}”.",
        "<{text}>",
        "> {start}\n> {end}\n",
        "{start}\u200b{end}",
        "Rr1.{body}",
        "{dashes}",
    ],
)
def test_token_tolerates_copy_and_paste_artifacts(pasted: str) -> None:
    token = Token("ab" * 16, TOKEN.places, "PEM12", b"\xfb\xef\xbe" * 8)  # Encodes to hyphens.
    encoded = write_token(token)
    assert "--" in encoded
    given = pasted.format(
        text=encoded,
        start=encoded[:40],
        end=encoded[40:],
        body=encoded.removeprefix("rr1."),
        dashes=encoded.replace("--", "—").replace("-", "–"),
    )
    assert read_token(given) == token


@pytest.mark.extended
@given(cut=st.integers(0, 200), flip=st.integers(0, 200))
def test_damaged_token_is_rejected(cut: int, flip: int) -> None:
    encoded = write_token(TOKEN)
    damaged = list(encoded[: len(encoded) - cut % len(encoded)])
    if damaged:
        damaged[flip % len(damaged)] = "!"
    with pytest.raises(TokenFormatError):
        read_token("".join(damaged))


def test_panel_key_stays_the_same_across_releases() -> None:
    """A node that is upgraded while it has a seat must still be able to vote."""
    credentials = own.Credentials(None, ec.derive_private_key(1, ec.SECP256R1()), [])
    assert credentials.derive_signing_key().public_key.startswith("fa206d085c914335")
