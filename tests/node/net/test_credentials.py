"""Credentials on disk and join tokens: written, read back, refused when damaged."""

import datetime as dt
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.net import certificates
from ringrift.node.net import credentials as own
from ringrift.wire.join import Place, Token, TokenFormatError, read_token, write_token

NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)


def test_credentials_are_read_back_and_only_their_owner_may(tmp_path: Path) -> None:
    directory = tmp_path / "tls"
    assert own.read(directory) is None
    made, root = own.create_cluster_credentials("v", NOW)
    own.write(directory, made)
    read = own.read(directory)
    assert read is not None
    assert read.subject == made.subject == certificates.read_subject(made.chain[0])
    assert read.signer is not None
    assert made.signer is not None
    assert read.signer.certificate == made.signer.certificate
    assert {oct(path.stat().st_mode & 0o777) for path in directory.iterdir()} == {"0o600"}
    assert oct(directory.stat().st_mode & 0o777) == "0o700"
    # The root's key is nowhere in it.
    secret = certificates.encode_key(root.key)
    assert all(secret not in path.read_bytes() for path in directory.iterdir())
    assert not read.is_renewal_due(NOW)
    assert read.is_renewal_due(NOW + dt.timedelta(days=21))
    read.contexts()


@pytest.mark.parametrize("name", [own.KEY, own.ROOT, own.CHAIN, own.SIGNER, own.SIGNER_KEY])
@pytest.mark.parametrize("damage", ["gone", "cut"])
def test_damaged_credentials_are_refused_with_the_way_out(
    tmp_path: Path, name: str, damage: str
) -> None:
    own.write(tmp_path, own.create_cluster_credentials("v", NOW)[0])
    path = tmp_path / name
    if damage == "cut":
        path.write_bytes(path.read_bytes()[:50])
    elif name in (own.CHAIN, own.SIGNER):
        return  # without them there are none, or no signer
    else:
        path.unlink()
    with pytest.raises(certificates.CertificateError, match="join again with a new token"):
        own.read(tmp_path)


def test_a_certificate_of_another_key_is_refused(tmp_path: Path) -> None:
    own.write(tmp_path, own.create_cluster_credentials("v", NOW)[0])
    own.write_private_file(tmp_path / own.KEY, certificates.encode_key(certificates.new_key()))
    with pytest.raises(certificates.CertificateError, match="another key"):
        own.read(tmp_path)


TOKEN = Token("ab" * 16, (Place("10.0.0.7", 8775), Place("::1", 1)), "PEM", bytes(range(32)))


def test_a_token_survives_copying() -> None:
    word = write_token(TOKEN)
    assert read_token(word) == TOKEN
    assert read_token(f"  {word[:40]}\n{word[40:]}  ") == TOKEN
    assert word.isascii() and "=" not in word


@pytest.mark.parametrize(
    "pasted",
    [
        "\ufeff{word}\r\n",
        "Your token:\r\n\r\n{word}\r\n\r\nUntil Friday,\r\nAda",
        "ringrift join “{word}”.",
        "<{word}>",
        "> {start}\n> {end}\n",
        "{start}\u200b{end}",
        "Rr1.{body}",
        "{dashes}",
    ],
)
def test_a_token_is_read_as_people_paste_it(pasted: str) -> None:
    token = Token("ab" * 16, TOKEN.places, "PEM12", b"\xfb\xef\xbe" * 8)  # dashes in its text
    word = write_token(token)
    assert "--" in word
    given = pasted.format(
        word=word,
        start=word[:40],
        end=word[40:],
        body=word.removeprefix("rr1."),
        dashes=word.replace("--", "—").replace("-", "–"),
    )
    assert read_token(given) == token


@given(cut=st.integers(0, 200), flip=st.integers(0, 200))
def test_a_damaged_token_is_refused_in_one_sentence(cut: int, flip: int) -> None:
    word = write_token(TOKEN)
    damaged = list(word[: len(word) - cut % len(word)])
    if damaged:
        damaged[flip % len(damaged)] = "!"
    with pytest.raises(TokenFormatError, match="copy all of it"):
        read_token("".join(damaged))
