"""`ringrift models verify` checks an exported model's certificate offline."""

import hashlib
import json
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from ringrift.consensus import Certificate, propose_promotion, vote_on_promotion
from ringrift.train.base.model_export import ExportMetadata
from ringrift.wire.views import MemberView
from tests.support.cli import ringrift
from tests.support.node.hashgraph.panel_trials import KEYS, Trial, make_terms
from tests.support.train.model_files import add_export_metadata


def build_weights(name: str) -> bytes:
    metadata = {"name": name, "ringrift": '{"config": "hex8_2p"}'}
    header = json.dumps({"__metadata__": metadata}, separators=(",", ":")).encode()
    header += b" " * (-len(header) % 8)
    return len(header).to_bytes(8, "little") + header


WEIGHTS = build_weights("certified")
TERMS = replace(make_terms(4), candidate=hashlib.sha256(WEIGHTS).hexdigest())
STAGES = Trial(1, TERMS, 200).run().stages
EVIDENCE = propose_promotion(TERMS, STAGES)
CERTIFICATE = Certificate(
    evidence=EVIDENCE, votes=tuple(vote_on_promotion(EVIDENCE, STAGES, key) for key in KEYS[:3])
)


def export(directory: Path, certificate=CERTIFICATE, weights=WEIGHTS, endorsement=None) -> Path:
    metadata = ExportMetadata(
        sha256=hashlib.sha256(weights).hexdigest(),
        config="hex8_2p",
        generation=2,
        status="champion",
        games_seen=0,
        lineage=(),
        rating=None,
        anchor="heuristic-2",
        anchor_elo=1200,
        certificate=certificate,
        endorsement=endorsement,
    )
    path = directory / "model.safetensors"
    path.write_bytes(add_export_metadata(weights, metadata))
    return path


def list_members(directory: Path, members=TERMS.members) -> Path:
    path = directory / "members.json"
    node = MemberView("", "", "node", True, False, False, True, "active", None, ())
    rows = [replace(node, id=member.node, panel_key=member.key) for member in members]
    path.write_bytes(msgspec.json.encode(rows))
    return path


def test_valid_certificate_is_accepted(tmp_path: Path) -> None:
    model = export(tmp_path)
    members = ("--members", list_members(tmp_path))
    assert "3 of 4" in ringrift("models", "verify", model, *members).stdout
    result = json.loads(ringrift("models", "verify", model, *members, "--json").stdout)
    assert (result["sha256"], result["keys_checked"]) == (TERMS.candidate, True)


@pytest.mark.parametrize(
    "changes",
    [
        {"certificate": None},
        {"certificate": replace(CERTIFICATE, votes=CERTIFICATE.votes[:2])},
        {"weights": build_weights("another model")},
    ],
    ids=["uncertified", "too few votes", "copied certificate"],
)
def test_model_without_a_valid_certificate_exits_1(tmp_path: Path, changes: dict) -> None:
    model = export(tmp_path, **changes)
    assert ringrift("models", "verify", model)[:2] == (1, "")
    done = ringrift("models", "verify", model, "--json")
    result = json.loads(done.stdout)
    assert (done.returncode, result["ok"], len(result["sha256"])) == (1, False, 64)
    assert result["error"] in done.stderr


def test_key_from_another_cluster_exits_1(tmp_path: Path) -> None:
    members = list_members(tmp_path, TERMS.members[1:])
    assert ringrift("models", "verify", export(tmp_path), "--members", members).returncode == 1


def test_unreadable_files_exit_2(tmp_path: Path) -> None:
    model, invalid, missing = export(tmp_path), tmp_path / "invalid", tmp_path / "missing"
    invalid.write_text("{")
    for path in (invalid, missing):
        assert ringrift("models", "verify", path).returncode == 2
        assert ringrift("models", "verify", model, "--members", path).returncode == 2
