"""Sign promotion votes, and verify the signatures of a certificate."""

from typing import Final

import msgspec

from ringrift.wire.panels import Certificate, Evidence, Vote, compute_quorum
from ringrift.wire.signing import SigningKey, verify_signature

_DOMAIN: Final = b"ringrift promotion vote 1\0"


class CertificateError(ValueError):
    """A promotion certificate is invalid."""


def _encode_statement(evidence: Evidence, approve: bool) -> bytes:
    return _DOMAIN + msgspec.msgpack.encode((approve, evidence), order="deterministic")


def sign_vote(evidence: Evidence, key: SigningKey, *, approve: bool) -> Vote:
    """Sign a vote. Raises `ValueError` if the key does not belong to a member of the panel."""
    keys = [member.key for member in evidence.terms.members]
    if key.public_key not in keys:
        raise ValueError("The key does not belong to a member of the panel.")
    signature = key.sign(_encode_statement(evidence, approve))
    return Vote(member=keys.index(key.public_key), approve=approve, signature=signature.hex())


def is_authentic(evidence: Evidence, vote: Vote) -> bool:
    """Return whether a vote was signed for this evidence by the member that it names."""
    members = evidence.terms.members
    statement, signature = _encode_statement(evidence, vote.approve), bytes.fromhex(vote.signature)
    return vote.member < len(members) and verify_signature(
        members[vote.member].key, statement, signature
    )


def verify_votes(certificate: Certificate) -> None:
    """Raise `CertificateError` unless a supermajority of distinct members signed an approval."""
    evidence, members = certificate.evidence, certificate.evidence.terms.members
    if min(len({it.node for it in members}), len({it.key for it in members})) < len(members):
        raise CertificateError("The panel lists a node or key more than once.")
    for vote in certificate.votes:
        if not is_authentic(evidence, vote):
            raise CertificateError(f"The vote of member {vote.member} has an invalid signature.")
    approvers = {vote.member for vote in certificate.votes if vote.approve} - {*evidence.excluded}
    if len(approvers) < (quorum := compute_quorum(len(members))):
        raise CertificateError(
            f"Only {len(approvers)} of {len(members)} members approved; expected {quorum}."
        )
