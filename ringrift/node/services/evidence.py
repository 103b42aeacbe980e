"""The background loops that endorse certified promotions and write evidence files."""

from functools import partial
from typing import Final

from ringrift.cluster.pipeline.evaluation.evidence import (
    PlannedFile,
    iter_unendorsed,
    plan_evidence_file,
)
from ringrift.cluster.state.commands import EndorsePromotion
from ringrift.cluster.state.results import Done
from ringrift.node.context import NodeContext
from ringrift.node.data.blobs import BlobError, BlobWriter
from ringrift.node.net.credentials import CertificateIssuer
from ringrift.node.net.endorsements import sign_endorsement
from ringrift.node.net.peers import Peers
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.wire.certificates import root_fingerprint
from ringrift.wire.http.requests import RequestError

MIN_ENDORSE_INTERVAL_S: Final = 0.5
"""Limits the scans on a busy cluster, and is short enough for an export to wait for."""
MAX_ENDORSE_INTERVAL_S: Final = 30.0
"""How soon a signer notices that its clock has been corrected, if the state does not change."""
WRITE_INTERVAL_S: Final = 10.0


class Endorser(Service):
    """Endorses certified promotions on every voter that can sign, because the leader may not.

    Two voters may endorse the same promotion concurrently. Either endorsement is valid.
    """

    def __init__(self, node: NodeContext, peers: Peers) -> None:
        self._node = node
        self._issuer = CertificateIssuer(
            node.me, lambda: peers.credentials, node.utc_now, peers.clocks
        )
        self._wakeup = node.activity.watch()
        self._endorsed = 0
        super().__init__([Loop("endorsements", "promotion endorsement", self.run)])

    async def run(self, reporter: LoopReporter) -> None:
        """Follow the replicated state until cancelled."""
        reporter.ready()
        while True:
            try:
                while await self.endorse_next():
                    pass
                reason = ""
            except RequestError as error:
                reason = str(error)  # The credentials loop reports this as a problem.
            reporter.report({"endorsed": self._endorsed}, reason)
            await self._node.clock.sleep(MIN_ENDORSE_INTERVAL_S)
            await self._wakeup.wait(MAX_ENDORSE_INTERVAL_S)

    async def endorse_next(self) -> bool:
        """Endorse one promotion, and return whether that succeeded.

        Raises:
            RequestError: The signing certificate has expired, or the clock is wrong.
        """
        state = self._node.state()
        credentials = self._issuer.credentials()
        row = state.members.rows.get(self._issuer.node)
        if credentials.signer is None or row is None or row.role != "voter" or not row.is_node:
            return False
        evidence = next(iter_unendorsed(state, root_fingerprint(credentials.root)), None)
        if evidence is None:
            return False
        signer = self._issuer.require_signer()
        endorsement = sign_endorsement(evidence, signer, credentials.root, self._issuer.now())
        command = EndorsePromotion(model=evidence.terms.candidate, endorsement=endorsement)
        is_done = isinstance((await self._node.propose(command)).result, Done)
        self._endorsed += is_done
        # The local state may lag behind the commit, and would then select the same model again.
        await self._node.clock.sleep(MIN_ENDORSE_INTERVAL_S)
        return is_done


class EvidenceWriter(Service):
    """Copies the verdicts of old models to files while this node is the leader.

    Replication then copies each file, and the retirement controller compacts its models.
    """

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._written = 0
        super().__init__([Loop("evidence-files", "evidence archiving", self.run)])

    async def run(self, reporter: LoopReporter) -> None:
        """Write files until cancelled."""
        reporter.ready()
        while True:
            try:
                await self.write_next()
                failure = ""
            except (BlobError, OSError) as error:
                failure = f"cannot write an evidence file: {error}"
            reporter.report({"written": self._written}, failure, healthy=not failure)
            await self._node.clock.sleep(WRITE_INTERVAL_S)

    async def write_next(self) -> None:
        """Store and register the next file, if one is due. Raises `BlobError` or `OSError`."""
        node = self._node
        if not node.is_leader():
            return
        if (planned := plan_evidence_file(node.state(), node.me, node.dead_nodes())) is not None:
            await node.blocking(partial(self._store, planned))
            self._written += isinstance((await node.propose(planned.command)).result, Done)

    def _store(self, planned: PlannedFile) -> None:
        writer = BlobWriter(self._node.blobs, planned.command.file, len(planned.content))
        try:
            writer.write(planned.content)
            writer.finish()
        finally:
            writer.discard()
