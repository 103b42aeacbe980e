"""Replay the Raft log in a directory and print the state digest, for `test_determinism`."""

import sys
from pathlib import Path

from ringrift.base.disk import RealDisk
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.log import Log

directory, cluster_id = sys.argv[1:]
log = Log.recover(RealDisk(Path(directory)), bytes.fromhex(cluster_id), sealed=0)
state = ClusterState()
for entry in log.entries(0):
    state.apply(entry)
print(state.index, state.digest())
