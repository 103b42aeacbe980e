"""Voters endorse certified promotions, and old evidence moves to replicated files."""

import datetime as dt
import hashlib
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from ringrift.cluster.pipeline.evaluation import evidence
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.training.retirement import compact_models
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Reach
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.consensus import verify_promotion
from ringrift.node.api.model_listing import select_models
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.placement import ReplicaPlacement
from ringrift.node.data.transfer import locate_blob
from ringrift.node.net import credentials
from ringrift.node.net.access import authorize_proposal
from ringrift.node.services.evidence import Endorser, EvidenceWriter
from ringrift.present.certification import describe_basis
from ringrift.registry.errors import ModelUnavailableError
from ringrift.registry.evidence import load_archived_details, obtain_certificate
from ringrift.registry.lineage import build_export_metadata
from ringrift.wire import certificates
from ringrift.wire.http.requests import RequestError
from ringrift.wire.panels import Certificate
from ringrift.wire.views import ModelQuery
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import CLUSTER_ID, sha
from tests.support.node.context import fake_context

NOW = dt.datetime(2026, 6, 1, tzinfo=dt.UTC)
ROOT = certificates.create_root(NOW)
ROOT_PEM = certificates.encode_certificates(ROOT.certificate)


async def skip_sleep(seconds: float) -> None:
    await trio.lowlevel.checkpoint()


class Cluster(PanelCluster):
    """Four nodes, of which "n" and "n1" are voters. "n" leads."""

    def __init__(self, directory: Path) -> None:
        super().__init__(consensus="required")
        self.blobs = BlobStore(directory)
        rows = self.state.members.rows
        for node in self.keys:
            rows[node] = replace(rows[node], role="voter" if node in ("n", "n1") else "node")
        self.first = self.crown()

    async def propose(self, command: c.Command):
        return SimpleNamespace(result=self.do(command))

    def promote(self) -> str:
        model = self.publish(0.8)
        assert self.evaluate(model).certificate is not None
        return model

    def endorse(self, node: str = "n1", *, root=ROOT, has_signer=True, now=NOW) -> int:
        """Run a node's endorser until it is idle, and return how many promotions it endorsed."""
        own = credentials.create_voter_credentials(root, node, NOW)
        own = own if has_signer else credentials.Credentials(own.root, own.key, own.chain)
        clocks = SimpleNamespace(may_sign=lambda: True)
        context = fake_context(
            me=node,
            state=lambda: self.state,
            propose=self.propose,
            utc_now=lambda: now,
            clock=SimpleNamespace(sleep=skip_sleep),
        )
        endorser = Endorser(context, SimpleNamespace(credentials=own, clocks=clocks))
        count = 0
        while trio.run(endorser.endorse_next):
            count += 1
        return count

    def write_file(self, node: str = "n") -> str | None:
        context = fake_context(
            me=node,
            state=lambda: self.state,
            dead_nodes=lambda: self.unreachable,
            propose=self.propose,
            blobs=self.blobs,
        )
        trio.run(EvidenceWriter(context).write_next)
        pending = self.state.models.find_pending_evidence_file()
        return None if pending is None else pending.sha256

    def plan_compaction(self) -> list[c.Command]:
        placement = ReplicaPlacement.from_state(self.state, self.unreachable)
        return compact_models(self.state, placement.count_missing)

    def archive(self) -> None:
        while (file := self.write_file()) is not None:
            for node in ("n1", "n2"):
                self.do(c.ReportFiles(node=node, has=(file,)))
            (command,) = self.plan_compaction()
            self.do(command)

    def list_models(self):
        return build_models_view(snapshot_registry(self.state, {}), 0, rated=False)

    def find(self, model: str, config: str | None = None):
        return next(view for view in self.list_models().models if view.sha256 == model)

    stopped = False

    def read_file(self, sha256: str):
        if not self.blobs.has(sha256):
            raise ModelUnavailableError("missing")
        yield self.blobs.path(sha256).read_bytes()

    def verify_export(self, model: str, **options) -> str:
        found = obtain_certificate(self, self.find(model), **options)
        export = build_export_metadata(found, self.list_models())
        result = verify_promotion(export.certificate, endorsement=export.endorsement, root=ROOT_PEM)
        return result.participants[-1].node


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path)


@pytest.fixture
def aged(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """A cluster whose first rejection and first promotion are due for an evidence file."""
    monkeypatch.setattr(evidence, "RECENT_MODELS", 2)
    monkeypatch.setattr(evidence, "MODELS_PER_FILE", 2)
    cluster.rejected = cluster.publish(0.2)
    cluster.lead()
    panel = cluster.state.panels.rows[cluster.rejected]
    cluster.do(c.AbandonPanel(candidate=cluster.rejected, panel=panel.id, reason="test"))
    assert cluster.evaluate(cluster.rejected).evidence.terms.attempt == 2
    cluster.promoted = cluster.promote()
    cluster.endorse()
    for _ in range(10):  # Former champions are in use for a while, as rating opponents.
        cluster.crown()
    return cluster


def test_a_voter_endorses_when_the_leader_cannot_sign(cluster: Cluster) -> None:
    models = [cluster.promote(), cluster.promote()]
    assert cluster.endorse("n", has_signer=False) == 0
    assert cluster.endorse("n2") == 0
    with pytest.raises(RequestError):
        cluster.endorse(now=NOW + dt.timedelta(days=800))
    assert cluster.endorse() == 2
    assert cluster.endorse("n") == 0
    assert [cluster.verify_export(model) for model in models] == ["n1", "n1"]


def test_only_certified_promotions_are_endorsed_and_only_by_voters(cluster: Cluster) -> None:
    model = cluster.promote()
    cluster.endorse()
    endorsement = cluster.state.models.rows[model].verdict.endorsement
    command = c.EndorsePromotion(model=cluster.first, endorsement=endorsement)
    assert cluster.refuse(command) == "no_certificate"
    assert authorize_proposal(cluster.state, "n1", 0, command) is None
    register = c.RegisterEvidenceFile(file=sha(1), node="n2", models=(model,))
    for forbidden in (command, register, c.CompactModels(file=sha(1))):
        assert authorize_proposal(cluster.state, "n2", 0, forbidden) is not None


def test_endorsement_of_a_revoked_voter_or_another_root_is_replaced(cluster: Cluster) -> None:
    model = cluster.promote()
    cluster.endorse(root=certificates.create_root(NOW))
    assert cluster.endorse() == 1
    cluster.do(c.RevokeMember(member="n1", by="n"))
    assert cluster.endorse() == 0
    assert cluster.endorse("n") == 1
    assert cluster.verify_export(model) == "n"


def test_export_waits_for_the_endorsement_but_not_forever(cluster: Cluster) -> None:
    model = cluster.promote()
    found = obtain_certificate(cluster, cluster.find(model), sleep=lambda _: None)
    assert found.certified and found.endorsement is None
    assert cluster.verify_export(model, sleep=lambda _: cluster.endorse()) == "n1"


def test_view_has_the_certificate_of_a_refilled_panel(cluster: Cluster) -> None:
    model = cluster.promote()
    verdict = cluster.state.models.rows[model].verdict
    first, *others = verdict.evidence.terms.members
    refilled = replace(verdict.evidence.terms, members=(replace(first, first_stage=0), *others))
    changed = replace(verdict.evidence, terms=refilled)
    cluster.state.models.set_verdict(model, replace(verdict, evidence=changed))
    view = cluster.find(model)
    assert view.certificate == Certificate(evidence=changed, votes=verdict.votes)


def test_listing_without_details_shows_which_promotions_are_certified(cluster: Cluster) -> None:
    cluster.promote()
    cluster.endorse()
    views = list(select_models(cluster.list_models(), ModelQuery(details=False)))
    assert [view.certified for view in views] == [False, True]
    assert (views[1].certificate, views[1].endorsement) == (None, None)


def test_rows_shrink_only_once_the_file_is_replicated(aged: Cluster) -> None:
    file = aged.write_file()
    assert locate_blob(aged.state, file).holders == ("n",)
    assert file in {needed.sha256 for needed in aged.state.needed_files()}
    assert aged.plan_compaction() == []
    aged.do(c.ReportFiles(node="n1", has=(file,)))
    assert aged.plan_compaction() == [c.CompactModels(file=file)]


def test_archived_verdict_keeps_its_certificate_and_its_views(aged: Cluster) -> None:
    models = (aged.rejected, aged.promoted)
    before = [aged.find(model) for model in models]
    aged.archive()
    loader = Loader(CLUSTER_ID)
    for chunk in aged.state.snapshot(CLUSTER_ID):
        loader.feed(chunk)
    aged.state = ClusterState.from_snapshot(loader)

    after = [aged.find(model) for model in models]
    assert [(view.verdict.checks, view.certificate) for view in after] == [((), None)] * 2
    assert [view.certified for view in after] == [False, True]
    assert [*map(describe_basis, after)] == [*map(describe_basis, before)]
    assert [load_archived_details(aged, view) for view in after] == before
    assert aged.verify_export(aged.promoted) == "n1"


def test_export_fails_rather_than_dropping_a_certificate(aged: Cluster) -> None:
    aged.archive()
    aged.blobs.remove(aged.blobs.hashes())
    with pytest.raises(ModelUnavailableError):
        aged.verify_export(aged.promoted)
    assert not obtain_certificate(aged, aged.find(aged.rejected)).certified


def test_certificate_stays_in_the_state_until_it_is_endorsed(aged: Cluster) -> None:
    verdict = aged.state.models.rows[aged.promoted].verdict
    aged.state.models.set_verdict(aged.promoted, replace(verdict, endorsement=None))
    assert aged.write_file() is None
    aged.endorse()
    assert aged.write_file() is not None


def test_file_is_written_again_if_a_verdict_changes_or_its_holder_is_lost(aged: Cluster) -> None:
    outdated = aged.write_file()
    aged.do(c.RevokeMember(member="n1", by="n"))
    aged.endorse("n")
    aged.do(c.CompactModels(file=outdated))
    assert aged.state.models.rows[aged.promoted].verdict.certificate is not None
    models = (aged.rejected, aged.promoted)
    stale = c.RegisterEvidenceFile(file=outdated, node="n", models=models)
    assert aged.refuse(stale) == "evidence_file_outdated"

    file = aged.write_file()
    aged.unreachable.add("n")
    assert aged.write_file("n2") == file != outdated
    assert {it.sha256: it.copies for it in aged.state.models.evidence_files.values()} == {
        file: ("n2",)
    }


def test_only_holders_behind_nat_are_remembered(aged: Cluster) -> None:
    aged.boot("n3", 2, reach=Reach(inbound=False))
    for node in ("n2", "n3"):
        aged.do(c.ReportFiles(node=node, has=(aged.promoted,)))
    aged.archive()
    assert aged.state.models.rows[aged.promoted].holders == ("n3",)


def test_file_is_needed_until_its_last_model_is_retired(aged: Cluster) -> None:
    aged.archive()
    for model, files in ((aged.rejected, 1), (aged.promoted, 0)):
        aged.do(c.RetireModels(models=(model,)))
        assert sum(file.kind == "evidence" for file in aged.state.needed_files()) == files


@pytest.mark.extended
def test_3600_old_models_take_under_4_mib(cluster: Cluster) -> None:
    rejected = cluster.publish(0.2)
    cluster.evaluate(rejected)
    promoted = cluster.promote()
    cluster.endorse()
    models = cluster.state.models
    holders = tuple(f"gpu-worker-{n:02}-{n:06x}" for n in range(5))
    for n in range(4, 3_601):
        row = models.rows[rejected if n % 4 else promoted]
        copy = hashlib.sha256(b"%d" % n).hexdigest()
        models.publish(
            replace(
                row, sha256=copy, generation=n, parent=copy, copies=holders, state_copies=holders
            )
        )
    assert models.rows.bytes > 8 << 20
    cluster.archive()
    assert models.rows.bytes + models.evidence_files.bytes < 4 << 20
