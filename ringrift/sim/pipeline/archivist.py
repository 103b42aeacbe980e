"""Endorse certified promotions and write evidence files, as the leader's evidence service does."""

from typing import Final

from ringrift.cluster.pipeline.evaluation.evidence import iter_unendorsed, plan_evidence_file
from ringrift.cluster.state.commands import Command, EndorsePromotion
from ringrift.cluster.state.results import Refused
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.fleet import Fleet
from ringrift.wire.endorsements import Endorsement

ROOT: Final = "ab" * 32
SIGNER_BYTES, SIGNATURE_BYTES = 480, 71
"""Typical sizes. The state machine does not verify endorsements, and ECDSA is not reproducible."""


class Archivist:
    def __init__(self, cluster: Cluster, fleet: Fleet) -> None:
        self._cluster = cluster
        self._fleet = fleet

    def step(self) -> None:
        cluster = self._cluster
        leader = cluster.log.leader
        for evidence in list(iter_unendorsed(cluster.state, ROOT)):
            endorsement = Endorsement(
                voter=leader,
                root=ROOT,
                signed_at=cluster.log.now_ms // 1000,
                signer=bytes(SIGNER_BYTES),
                signature=bytes(SIGNATURE_BYTES),
            )
            self._submit(EndorsePromotion(model=evidence.terms.candidate, endorsement=endorsement))
        planned = plan_evidence_file(cluster.state, leader, cluster.find_unreachable())
        if planned is not None:
            self._submit(planned.command)
            self._fleet.add_file(planned.command.file, leader)

    def _submit(self, command: Command) -> None:
        # The same state would produce the same command again.
        if isinstance(result := self._cluster.leader.propose(command), Refused):
            log = self._cluster.log
            text = f"{type(command).__name__}: {result.reason}"
            raise log.build_violation("no command is refused forever", text, log.leader)
