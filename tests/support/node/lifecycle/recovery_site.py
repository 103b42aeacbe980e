"""Build the data directories of a stopped three-voter cluster."""

import datetime as dt
from pathlib import Path

from ringrift.base.disk import RealDisk
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.members import Reach, Role
from ringrift.cluster.state.results import Done, Result
from ringrift.cluster.state.state import ClusterState
from ringrift.node.lifecycle.cluster_switch import finish_cluster_switch
from ringrift.node.net import credentials as own
from ringrift.node.raft.ready import HardState, Ready
from ringrift.node.raft.storage import Storage, bootstrap_empty_storage
from ringrift.settings.directory import Identity, NodePaths, read_identity, write_identity
from ringrift.wire import certificates
from ringrift.wire.join import Place
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import Ledger, make_boot, sha

NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)
OLD, NEW, LATER = "ab" * 16, "cd" * 16, "ef" * 16
NAMES = ("a", "b", "c", "plain")


class StoppedCluster:
    """A shared history for voters "a", "b" and "c" and the non-voter "plain"."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.first_voter, self.authority = own.create_cluster_credentials("a", NOW)
        signer = self.first_voter.signer
        assert signer is not None
        self.credentials = {"a": self.first_voter}
        for name in NAMES[1:]:
            key = certificates.generate_key()
            certificate = certificates.issue_certificate(signer, name, key.public_key(), NOW)
            chain = [certificate, signer.certificate]
            self.credentials[name] = own.Credentials(self.first_voter.root, key, chain)
        self.ledger = Ledger()
        self.set_voters("a")
        self.ledger.submit(0, 0, c.OpenSession(owner="a", boot=1))
        self._join("a")
        self.apply(c.RaiseFormat(format=NEWEST, by="a"))
        for name in NAMES[1:]:
            role: Role = "node" if name == "plain" else "voter"
            token, key = sha(ord(name[0])), self.credentials[name].subject.fingerprint
            self.apply(c.CreateToken(by="a", token=token, role=role, lifetime_s=60))
            self.apply(c.AdmitMember(by="a", token=token, member=name, name=name, key=key))
            self._join(name)
        self.set_voters("a", "b")
        self.set_voters("a", "b", "c")
        self.apply(c.TransferLeadership(term=1, to="b", by="a"))
        self.apply(c.CreateToken(by="a", token=sha(1), role="node", lifetime_s=60))

    def apply(self, command: c.Command) -> Result:
        return self.ledger.do(command, session=2)

    def set_voters(self, *voters: str) -> None:
        state, command = self.ledger.state, c.encode_command(c.ChangeVoters())
        entry = Entry(state.index + 1, 1, 1_000, 0, 0, command, voters)
        state.apply(entry)
        self.ledger.entries.append(entry)

    def _join(self, name: str) -> None:
        reach = Reach(addresses=(Place("127.0.0.1", 9_000 + ord(name[0])),))
        key = self.credentials[name].subject.fingerprint
        boot = make_boot(reach=reach)
        assert isinstance(
            self.apply(c.JoinMember(node=name, name=name, key=key, boot_record=boot)), Done
        )

    def write_directory(self, name: str, upto: int | None = None, term: int = 3) -> NodePaths:
        """Write the data directory of a node that stopped after the first `upto` entries."""
        paths = NodePaths(self.root / name)
        paths.data.mkdir()
        own.write(paths.tls, self.credentials[name])
        votes = name != "plain"
        if votes:
            disk = RealDisk(paths.log)
            bootstrap_empty_storage(disk, OLD, name)
            storage, _ = Storage.recover(disk, OLD, name)
            entries = tuple(self.ledger.entries[:upto])
            storage.write(Ready(1, HardState(term, "b"), entries=entries))
            storage.sync()
            disk.close()
        write_identity(paths, Identity(name, OLD, 4, votes=votes, timing="lan"))
        return paths


def simulate_start(paths: NodePaths) -> tuple[Identity, ClusterState | None]:
    """Return the identity and state that a node would start with. A non-voter has no state."""
    finish_cluster_switch(paths)
    identity = read_identity(paths)
    assert identity is not None
    if not identity.votes:
        return identity, None
    disk = RealDisk(paths.log)
    _, found = Storage.recover(disk, identity.incarnation, identity.node_id)
    disk.close()
    for entry in found.entries:
        found.state.apply(entry)
    return identity, found.state
