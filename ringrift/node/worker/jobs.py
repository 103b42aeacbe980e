"""Names that moved to `kinds`."""

from ringrift.node.worker.kinds import input_files as input_files
from ringrift.node.worker.kinds.selfplay import UNTRAINED as UNTRAINED
