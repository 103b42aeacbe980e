"""A certificate needs the approvals of a supermajority of distinct members."""

import pytest
from msgspec.structs import replace

from ringrift.stats.panel.evidence import collect_evidence
from ringrift.wire.panels import Certificate, PanelMember, Terms
from ringrift.wire.signing import SigningKey
from ringrift.wire.votes import CertificateError, sign_vote, verify_votes
from tests.support.cluster.state.cluster import CONFIG, sha

KEYS = [SigningKey(bytes([number])) for number in range(4)]


def certify(nodes: str = "abcd", approvals: int = 3, excluded=()) -> Certificate:
    members = tuple(
        PanelMember(node=node, key=key.public_key) for node, key in zip(nodes, KEYS, strict=True)
    )
    terms = Terms(config=CONFIG, candidate=sha(1), champion=None, seed="ab" * 16, members=members)
    evidence = collect_evidence(terms, (), excluded)
    votes = (sign_vote(evidence, key, approve=seat < approvals) for seat, key in enumerate(KEYS))
    return Certificate(evidence=evidence, votes=tuple(votes))


@pytest.mark.parametrize("flaw", [{"approvals": 2}, {"nodes": "aacd"}, {"excluded": (0,)}])
def test_only_approvals_of_distinct_counted_members_certify(flaw):
    verify_votes(certify())
    with pytest.raises(CertificateError):
        verify_votes(certify(**flaw))


@pytest.mark.extended
def test_vote_for_a_seat_that_does_not_exist_is_invalid():
    valid = certify()
    with pytest.raises(CertificateError):
        verify_votes(replace(valid, votes=(*valid.votes, replace(valid.votes[0], member=4))))
