"""Evaluation and promotion consensus, for programs that run their own panels.

Nodes use the same code. See docs/reference/python-api.md for an example.
"""

import inspect

from ringrift.base.arguments import convert_arguments
from ringrift.node.hashgraph.agreement import Agreement
from ringrift.node.hashgraph.driver import ConsensusSession
from ringrift.registry.verification import Participant, Verification, verify_promotion
from ringrift.stats.panel.evidence import collect_evidence
from ringrift.stats.panel.plan import StagePlan, plan_stage
from ringrift.stats.panel.promotion import (
    propose_promotion,
    verify_certificate,
    vote_on_promotion,
)
from ringrift.stats.sequential import SMALL_GAIN_TEST
from ringrift.wire.endorsements import Endorsement
from ringrift.wire.hashgraph import verify_fork_proof
from ringrift.wire.panel_reports import decode_reports, encode_report
from ringrift.wire.panels import (
    Certificate,
    Evidence,
    PanelMember,
    Stage,
    Task,
    TaskResult,
    Terms,
    Vote,
)
from ringrift.wire.signing import SigningKey
from ringrift.wire.votes import CertificateError

__all__ = [
    "SMALL_GAIN_TEST",
    "Agreement",
    "Certificate",
    "CertificateError",
    "ConsensusSession",
    "Endorsement",
    "Evidence",
    "PanelMember",
    "Participant",
    "SigningKey",
    "Stage",
    "StagePlan",
    "Task",
    "TaskResult",
    "Terms",
    "Verification",
    "Vote",
    "collect_evidence",
    "decode_reports",
    "encode_report",
    "plan_stage",
    "propose_promotion",
    "verify_certificate",
    "verify_fork_proof",
    "verify_promotion",
    "vote_on_promotion",
]

# Nodes call these functions on their event loop, so only this module's versions convert arguments.
for _name in __all__:
    if inspect.isfunction(globals()[_name]):
        globals()[_name] = convert_arguments(globals()[_name])
        globals()[_name].__module__ = __name__  # Functions are pickled by name.
