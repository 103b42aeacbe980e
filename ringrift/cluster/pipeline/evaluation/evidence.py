"""Decide which promotions need an endorsement, and which verdicts move to an evidence file."""

from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from itertools import islice
from typing import Final, NamedTuple

from ringrift.cluster.state.commands import RegisterEvidenceFile
from ringrift.cluster.state.evidence_files import encode_evidence_file, hash_evidence_file
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.panels import Evidence

RECENT_MODELS: Final = 100
"""The number of newest models whose details stay in the state, where the dashboard shows them."""
MODELS_PER_FILE: Final = 64
"""About 300 kB. Every node encodes and hashes a file in `apply`, which must stay under 50 ms."""


class PlannedFile(NamedTuple):
    """An evidence file to store, and the command that registers it afterward."""

    content: bytes
    command: RegisterEvidenceFile


def iter_unendorsed(state: ClusterState, root: str) -> Iterator[Evidence]:
    """Yield the evidence of the certified promotions that need an endorsement, newest first.

    An endorsement is replaced if its voter has been revoked, or if it is under another root than
    the one with the fingerprint `root`.
    """
    for config in state.configs.rows:
        for model in reversed(state.models.with_verdict(config, "promoted")):
            verdict = model.verdict
            if verdict is None or not verdict.evidence or not verdict.votes:
                continue
            endorsement = verdict.endorsement
            voter = state.members.rows.get(endorsement.voter) if endorsement else None
            is_revoked = voter is not None and voter.revoked is not None
            if not endorsement or endorsement.root != root or is_revoked:
                yield verdict.evidence


def plan_evidence_file(
    state: ClusterState, node: str, unreachable: AbstractSet[str]
) -> PlannedFile | None:
    """Return the next file that `node` should write, if any. One file is pending at a time."""
    models = state.models
    pending = models.find_pending_evidence_file()
    if pending is not None and state.has_reachable_holder(pending.copies, unreachable):
        return None
    hashes = _select_old_models(state)
    if len(hashes) < MODELS_PER_FILE:
        return None
    content = encode_evidence_file(models, hashes)
    command = RegisterEvidenceFile(file=hash_evidence_file(content), node=node, models=hashes)
    return PlannedFile(content, command)


def _select_old_models(state: ClusterState) -> tuple[str, ...]:
    def get_age_rank(model: Model) -> tuple[int, int, str]:
        return model.index, model.generation, model.sha256

    rows = state.models.rows.values()
    old = sorted(rows, key=get_age_rank)[:-RECENT_MODELS]
    in_use = {model.sha256 for model in state.list_models_in_use()}
    movable = (it.sha256 for it in old if it.sha256 not in in_use and _is_movable(it))
    return tuple(islice(movable, MODELS_PER_FILE))


def _is_movable(model: Model) -> bool:
    verdict = model.verdict
    if verdict is None or not verdict.has_details:
        return False
    # A certificate cannot be endorsed once it has left the state.
    return bool(verdict.endorsement) or verdict.certificate is None
