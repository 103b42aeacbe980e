"""Check a promotion certificate against a cluster's root certificate and member list."""

from collections.abc import Iterable, Mapping
from typing import Literal

import msgspec

from ringrift.node.net.endorsements import verify_endorsement
from ringrift.stats.panel.minimum_terms import list_weak_terms
from ringrift.stats.panel.promotion import verify_certificate
from ringrift.wire import certificates
from ringrift.wire.endorsements import Endorsement
from ringrift.wire.panels import Certificate, PanelMember, compute_quorum
from ringrift.wire.views import MemberView
from ringrift.wire.votes import CertificateError

Guarantee = Literal["root", "members", "signatures"]
NodeStatus = Literal["unchecked", "listed", "unlisted", "revoked", "quarantined"]

DISTRUSTED: tuple[NodeStatus, ...] = ("revoked", "quarantined")


class Participant(msgspec.Struct, frozen=True, kw_only=True):
    """A node that contributed to a certificate.

    Attributes:
        node: Its node ID.
        role: `member` holds a seat at the verdict, `predecessor` held it earlier, and `endorser`
            is the voter that endorsed the certificate.
        seat: Its position in the panel, or None for the endorser.
        approved: Whether it signed an approval that the panel counted.
        status: What the member list says about it. A member with another key is `unlisted`.
    """

    node: str
    role: Literal["member", "predecessor", "endorser"]
    seat: int | None
    approved: bool
    status: NodeStatus


class Verification(msgspec.Struct, frozen=True, kw_only=True):
    """What a valid certificate proves.

    Attributes:
        guarantee: `root` if the cluster endorsed the terms and members. `members` if enough
            signers belong to the cluster, but they may have chosen the panel and the terms.
            `signatures` if the keys may belong to anyone.
        participants: The nodes that contributed, in panel order.
        weak_terms: The terms that are weaker than the minimum. The games meet the minimum anyway.
    """

    guarantee: Guarantee
    participants: tuple[Participant, ...]
    weak_terms: tuple[str, ...]

    @property
    def distrusted(self) -> tuple[Participant, ...]:
        """The participants that are revoked or quarantined."""
        return tuple(it for it in self.participants if it.status in DISTRUSTED)


def verify_promotion(
    certificate: Certificate,
    *,
    endorsement: Endorsement | None = None,
    root: bytes | None = None,
    members: Iterable[MemberView] | None = None,
) -> Verification:
    """Check a certificate like `verify_certificate`, and that it comes from a trusted cluster.

    Args:
        certificate: The certificate. The caller checks that its terms name the right model.
        endorsement: Its endorsement, which is required and checked only if `root` is given.
        root: The cluster's root certificate, as PEM.
        members: The cluster's members. Approvals of revoked and quarantined members do not count,
            and without `root` neither do those of unlisted keys.

    Raises:
        CertificateError: The certificate is invalid, or does not come from that cluster.
        ValueError: `root` is not a root certificate.
    """
    trusted = None if root is None else certificates.read_root(root)
    verify_certificate(certificate)
    rows = None if members is None else {row.id: row for row in members}
    participants = _list_panel(certificate, rows)
    guarantee: Guarantee = "signatures" if rows is None else "members"
    if trusted is not None:
        # Accepting a certificate without one would let a forger simply omit it.
        if endorsement is None:
            raise CertificateError(
                "It has no endorsement, so it cannot be checked against a root. Export the model "
                "again from an upgraded cluster, or check it against the member list only."
            )
        verify_endorsement(certificate.evidence, endorsement, trusted)
        participants.append(_check_endorser(endorsement.voter, rows))
        guarantee = "root"
    verification = Verification(
        guarantee=guarantee,
        participants=tuple(participants),
        weak_terms=list_weak_terms(certificate.evidence.terms),
    )
    _check_quorum(verification, len(certificate.evidence.terms.members))
    return verification


def _list_panel(
    certificate: Certificate, rows: Mapping[str, MemberView] | None
) -> list[Participant]:
    evidence = certificate.evidence
    approvers = {vote.member for vote in certificate.votes if vote.approve} - {*evidence.excluded}
    participants: list[Participant] = []
    for seat, member in enumerate(evidence.terms.members):
        participants.append(
            Participant(
                node=member.node,
                role="member",
                seat=seat,
                approved=seat in approvers,
                status=_find_member_status(member, rows),
            )
        )
        participants += (
            Participant(
                node=node,
                role="predecessor",
                seat=seat,
                approved=False,
                status=_find_status(node, rows),
            )
            for node in member.predecessors or ()
        )
    return participants


def _find_status(node: str, rows: Mapping[str, MemberView] | None) -> NodeStatus:
    if rows is None:
        return "unchecked"
    if node not in rows:
        return "unlisted"
    if rows[node].revoked:
        return "revoked"
    return "quarantined" if rows[node].quarantined else "listed"


def _find_member_status(member: PanelMember, rows: Mapping[str, MemberView] | None) -> NodeStatus:
    status = _find_status(member.node, rows)
    if rows is not None and status == "listed" and rows[member.node].panel_key != member.key:
        return "unlisted"
    return status


def _check_endorser(voter: str, rows: Mapping[str, MemberView] | None) -> Participant:
    status = _find_status(voter, rows)
    # Quarantine concerns a node's evaluations. A quarantined voter still signs certificates.
    if status == "revoked":
        raise CertificateError(
            f"It was endorsed by {voter}, which is revoked. Export the model again to get another "
            "voter's endorsement, or check it against the member list only."
        )
    return Participant(node=voter, role="endorser", seat=None, approved=False, status=status)


def _check_quorum(verification: Verification, seats: int) -> None:
    # The member table evicts departed nodes, but an endorsement vouches for their keys.
    discounted = DISTRUSTED if verification.guarantee == "root" else (*DISTRUSTED, "unlisted")
    approvers = [it for it in verification.participants if it.approved]
    rejected = [it for it in approvers if it.status in discounted]
    counted = len(approvers) - len(rejected)
    if counted < (quorum := compute_quorum(seats)):
        reasons = ", ".join(f"{it.node} is {it.status}" for it in rejected)
        raise CertificateError(
            f"Only {counted} of {seats} members are trusted and approved; expected {quorum} "
            f"({reasons})."
        )
