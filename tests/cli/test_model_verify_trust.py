"""What `ringrift models verify` trusts: the root, the member list and the minimum terms."""

import datetime as dt
import json
import random
import tempfile
from pathlib import Path

import msgspec
import pytest
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec.structs import replace

from ringrift import consensus
from ringrift.consensus import (
    Certificate,
    CertificateError,
    Evidence,
    propose_promotion,
    verify_promotion,
)
from ringrift.node.net import credentials
from ringrift.node.net.endorsements import sign_endorsement
from ringrift.wire import certificates
from ringrift.wire.join import Place, Token, write_token
from ringrift.wire.panels import MatchTotals
from ringrift.wire.views import MemberView
from ringrift.wire.votes import sign_vote
from tests.cli.test_model_verify import CERTIFICATE, EVIDENCE, KEYS, TERMS, export, list_members
from tests.support import paths
from tests.support.cli import ringrift
from tests.support.node.hashgraph.panel_trials import Trial, make_terms

# The signer has expired by the time that any of these tests can run.
CREATED = dt.datetime(2026, 1, 2, tzinfo=dt.UTC)
ROOT = certificates.create_root(CREATED)
VOTER = credentials.create_voter_credentials(ROOT, "v", CREATED - dt.timedelta(days=729))
ROOT_PEM = certificates.encode_certificates(ROOT.certificate)
NODES = [member.node for member in TERMS.members]


def endorse(evidence=EVIDENCE, signer=VOTER.signer, at=CREATED):
    return sign_endorsement(evidence, signer, ROOT.certificate, at)


def certify(evidence: Evidence, signers: int = 3) -> Certificate:
    votes = tuple(sign_vote(evidence, key, approve=True) for key in KEYS[:signers])
    return Certificate(evidence=evidence, votes=votes)


def flag_members(directory: Path, **flags: str) -> Path:
    """Write a member list in which each flag is set on one node."""
    path = list_members(directory)
    rows = json.loads(path.read_text())
    rows += [rows[0] | {"id": node, "panel_key": None} for node in ("v", "earlier")]
    for flag, node in flags.items():
        next(row for row in rows if row["id"] == node)[flag] = True
    path.write_text(json.dumps(rows))
    return path


@pytest.fixture
def root(tmp_path: Path) -> Path:
    credentials.write(tmp_path / "data" / "tls", VOTER)
    return tmp_path / "data"


def verify(model: Path, *flags: object) -> dict:
    done = ringrift("models", "verify", model, *flags, "--json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def test_root_is_read_from_a_directory_a_pem_file_or_a_token(tmp_path: Path, root: Path) -> None:
    model = export(tmp_path, endorsement=endorse())
    token = tmp_path / "token"
    token.write_text(write_token(Token("0" * 32, (Place("h", 1),), ROOT_PEM.decode(), b"s" * 16)))
    for source in (root, root / "tls" / "root.pem", token):
        result = verify(model, "--root", source)
        assert (result["guarantee"], result["keys_checked"]) == ("root", True)
        assert not result["revocations_checked"]
    assert "valid, by v on 2026-01-02" in ringrift("models", "verify", model, "--root", root).stdout


def test_without_options_only_the_local_cluster_is_trusted(tmp_path: Path, monkeypatch) -> None:
    model = export(tmp_path, endorsement=endorse())
    with tempfile.TemporaryDirectory(prefix="rr-") as home:
        monkeypatch.setenv("HOME", home)
        done = ringrift("models", "verify", model)
        assert done.returncode == 1 and "unknown keys" in done.stderr
        assert ringrift("init").returncode == 0
        assert ringrift("models", "verify", model).returncode == 1
        Path(home, ".local/share/ringrift/laptop/tls/root.pem").write_bytes(ROOT_PEM)
        assert verify(model)["guarantee"] == "root"


def test_invalid_root_exits_2(tmp_path: Path, root: Path) -> None:
    model = export(tmp_path, endorsement=endorse())
    tls = root / "tls"
    for source in (tmp_path, model, tls / "node.pem", tls / "signer.pem", tls / "node.key"):
        assert ringrift("models", "verify", model, "--root", source).returncode == 2
    done = ringrift("models", "verify", model, "--root", "rr1.SECRET")
    assert done.returncode == 2 and "SECRET" not in done.stderr


def test_certificate_without_endorsement_has_a_weaker_guarantee(tmp_path: Path, root: Path) -> None:
    model, members = export(tmp_path), list_members(tmp_path)
    assert verify(model, "--members", members)["guarantee"] == "members"
    assert "weaker" in ringrift("models", "verify", model, "--members", members).stdout
    assert ringrift("models", "verify", model, "--root", root).returncode == 1


def forge_endorsements() -> dict:
    foreign = credentials.create_cluster_credentials("v", CREATED)[0]
    genuine = endorse()
    as_node = certificates.Authority(VOTER.key, VOTER.signer.certificate)
    node_der = VOTER.chain[0].public_bytes(Encoding.DER)
    # Even a member certificate that the root itself issued, with a signer's name, is no authority.
    leaf = certificates.issue_certificate(ROOT, "voter v", VOTER.key.public_key(), CREATED)
    return {
        "another root": sign_endorsement(EVIDENCE, foreign.signer, foreign.root, CREATED),
        "foreign signer": endorse(signer=foreign.signer),
        "node key": endorse(signer=as_node),
        "node certificate": replace(endorse(signer=as_node), signer=node_der),
        "leaf of the root": replace(
            endorse(signer=as_node), signer=leaf.public_bytes(Encoding.DER)
        ),
        "expired when signed": endorse(at=CREATED + dt.timedelta(days=2)),
        "other terms": endorse(replace(EVIDENCE, terms=replace(TERMS, seed="1" * 32))),
        "other members": endorse(
            replace(EVIDENCE, terms=replace(TERMS, members=TERMS.members[1:]))
        ),
        "other results": endorse(replace(EVIDENCE, replayed=EVIDENCE.replayed + 1)),
        "edited time": replace(genuine, signed_at=genuine.signed_at + 1),
        "edited voter": replace(genuine, voter="w"),
    }


@pytest.mark.parametrize("case", forge_endorsements())
def test_invalid_endorsement_is_rejected(case: str) -> None:
    with pytest.raises(CertificateError):
        verify_promotion(CERTIFICATE, endorsement=forge_endorsements()[case], root=ROOT_PEM)


@pytest.mark.extended
@pytest.mark.parametrize("field", ["signer", "signature"])
def test_damaged_endorsement_is_rejected(field: str) -> None:
    genuine = endorse()
    intact = getattr(genuine, field)
    for at in range(len(intact)):
        damaged = intact[:at] + bytes([intact[at] ^ 0x55]) + intact[at + 1 :]
        with pytest.raises(CertificateError):
            endorsement = replace(genuine, **{field: damaged})
            verify_promotion(CERTIFICATE, endorsement=endorsement, root=ROOT_PEM)


def test_seats_without_a_vote_count_towards_the_quorum(tmp_path: Path) -> None:
    terms = make_terms(5)
    evidence = propose_promotion(terms, Trial(1, terms, 200).run().stages)
    listed = list_members(tmp_path, terms.members).read_bytes()
    first, *others = msgspec.json.decode(listed, type=list[MemberView])
    verify_promotion(certify(evidence, 4), members=[first, *others])
    with pytest.raises(CertificateError, match="3 of 5"):
        verify_promotion(certify(evidence, 4), members=[replace(first, revoked=True), *others])


@pytest.mark.extended
@pytest.mark.parametrize("flag", ["revoked", "quarantined"])
@pytest.mark.parametrize("has_root", [False, True])
def test_distrusted_signers_do_not_count(
    tmp_path: Path, root: Path, flag: str, has_root: bool
) -> None:
    flags = ("--members", flag_members(tmp_path, **{flag: NODES[0]}))
    flags += ("--root", root) if has_root else ()
    done = ringrift("models", "verify", export(tmp_path, endorsement=endorse()), *flags)
    assert done.returncode == 1 and f"{NODES[0]} is {flag}" in done.stderr

    unanimous = export(tmp_path, certify(EVIDENCE, 4), endorsement=endorse())
    assert verify(unanimous, *flags)["participants"][0]["status"] == flag
    assert f"{NODES[0]} is {flag}" in ringrift("models", "verify", unanimous, *flags).stdout


def test_revoked_endorser_is_rejected(tmp_path: Path, root: Path) -> None:
    flags = ("--root", root, "--members", flag_members(tmp_path, revoked="v"))
    done = ringrift("models", "verify", export(tmp_path, endorsement=endorse()), *flags)
    assert done.returncode == 1 and "revoked" in done.stderr


def test_revoked_predecessor_is_reported(tmp_path: Path) -> None:
    refilled = replace(TERMS.members[0], first_stage=1, predecessors=("earlier",))
    terms = replace(TERMS, members=(refilled, *TERMS.members[1:]))
    model = export(tmp_path, certify(replace(EVIDENCE, terms=terms)))
    flags = ("--members", flag_members(tmp_path, revoked="earlier"))
    assert verify(model, *flags)["participants"][1] == {
        "node": "earlier", "role": "predecessor", "seat": 0, "approved": False, "status": "revoked",
    }  # fmt: skip
    assert "earlier is revoked" in ringrift("models", "verify", model, *flags).stdout


def test_certificate_outlives_the_rows_of_its_members(tmp_path: Path, root: Path) -> None:
    model = export(tmp_path, endorsement=endorse())
    result = verify(model, "--members", list_members(tmp_path, TERMS.members[:3]))
    assert result["participants"][3]["status"] == "unlisted"
    result = verify(model, "--members", list_members(tmp_path, ()), "--root", root)
    assert result["guarantee"] == "root"


def build_first_promotion(matches: dict, distinct: float = 1.0, **terms) -> Certificate:
    totals = tuple(
        MatchTotals(
            member=0,
            opponent=opponent,
            histogram=histogram,
            distinct_openings=sum(histogram),
            distinct_games=round(2 * distinct * sum(histogram)),
        )
        for opponent, histogram in matches.items()
    )
    return certify(
        Evidence(terms=replace(TERMS, champion=None, **terms), matches=totals, replayed=1)
    )


def test_signers_cannot_choose_their_own_test(tmp_path: Path) -> None:
    certificate = build_first_promotion(
        {"heuristic-2": (8, 0, 0), "random-1": (0, 0, 8)},
        openings=1,
        minimum_games=0,
        minimum_openings=0,
    )
    done = ringrift("models", "verify", export(tmp_path, certificate))
    assert done.returncode == 1
    for term in ("openings is 1 (at least 20)", "minimum_games is 0", "minimum_openings is 0"):
        assert term in done.stderr


@pytest.mark.parametrize(
    ("certificate", "reason"),
    [
        (build_first_promotion({"random-1": (0, 0, 20)}), "heuristic-2"),
        (
            build_first_promotion(
                {"heuristic-2": (0, 9, 11), "random-1": (0, 0, 20)}, 0.5, distinct_share=0.1
            ),
            "distinct_share",
        ),
        (
            certify(replace(EVIDENCE, terms=replace(TERMS, members=TERMS.members[:2])), 2),
            "2 members",
        ),
    ],
    ids=["skipped baseline", "repeated games", "small panel"],
)
def test_weak_test_is_rejected(certificate: Certificate, reason: str) -> None:
    with pytest.raises(CertificateError, match=reason):
        consensus.verify_certificate(certificate)


def test_error_rate_is_limited() -> None:
    def build(error: float) -> Certificate:
        first = build_first_promotion({"heuristic-2": (0, 0, 20), TERMS.champion: (8, 20, 16)})
        terms = replace(TERMS, error=error)
        return certify(replace(first.evidence, terms=terms))

    with pytest.raises(CertificateError, match=r"error is 0\.49 \(at most 0\.035\)"):
        consensus.verify_certificate(build(0.49))


def test_lenient_settings_verify_if_the_games_meet_the_minimum(tmp_path: Path) -> None:
    terms = replace(TERMS, minimum_games=1, minimum_openings=1, distinct_share=0.0)
    model = export(tmp_path, certify(replace(EVIDENCE, terms=terms)))
    flags = ("--members", list_members(tmp_path))
    assert len(verify(model, *flags)["weak_terms"]) == 3
    assert "minimum_games is 1 (at least 40)" in ringrift("models", "verify", model, *flags).stdout


@pytest.mark.extended
def test_arbitrary_signed_evidence_raises_only_certificate_errors() -> None:
    rng = random.Random(0)
    counts = (0, 0, 1, 20, 1_000_000)
    accepted = 0
    for _ in range(400):
        matches = tuple(
            MatchTotals(
                member=member,
                opponent=opponent,
                histogram=tuple(rng.choices(counts, k=3)),
                distinct_openings=rng.choice(counts),
                distinct_games=rng.choice(counts),
            )
            for opponent in (TERMS.champion, "heuristic-2", "random-1")
            for member in rng.sample(range(4), rng.randint(0, 4))
        )
        terms = replace(
            TERMS,
            champion=rng.choice((None, TERMS.champion)),
            champion_baseline=rng.choice((None, (0, 0, 0), (0, 0, 20))),
        )
        evidence = Evidence(terms=terms, matches=matches, replayed=1, disputed=rng.random() < 0.5)
        try:
            consensus.verify_certificate(certify(evidence))
            accepted += 1
        except CertificateError:
            pass
    assert accepted < 40


def test_votes_of_released_certificates_stay_valid() -> None:
    path = paths.ROOT / "tests/released/certificate-85ae028.json"
    certificate = msgspec.json.decode(path.read_bytes(), type=Certificate)
    assert verify_promotion(certificate).guarantee == "signatures"
