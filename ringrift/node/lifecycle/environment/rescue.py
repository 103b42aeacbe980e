"""Save the state of a voter whose Raft log was deleted, because no other copy may exist."""

from contextlib import suppress
from dataclasses import replace

from ringrift.base.writing import fsync_path
from ringrift.node.lifecycle import backup
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.lifecycle.recovery import RecoveryError
from ringrift.node.lifecycle.restarts import EXIT_FAILED, EXIT_REFUSED
from ringrift.node.runtime.faults import EnvironmentFault


def rescue_state(base: Bootstrap, fault: EnvironmentFault) -> tuple[int, str]:
    """Snapshot the stopped replica and archive its remaining Raft log, using blocking I/O.

    A log that lost only its newest file looks valid. A voter that used it again would have
    forgotten entries that it acknowledged.

    Returns:
        The exit code and message. A voter with peers restarts as an observer.
    """
    paths, identity = base.paths, base.identity
    snapshot = paths.data / f"rescue-{identity.boot}.snap"
    chunks = (len(chunk).to_bytes(4, "big") + chunk for chunk in base.replica.snapshot())
    try:
        backup.save(chunks, snapshot)
        with suppress(FileNotFoundError):
            paths.log.rename(paths.data / f"incomplete-log-{identity.boot}")
        fsync_path(paths.data)
    except (OSError, RecoveryError) as error:
        return EXIT_REFUSED, f"{fault} Saving the state from memory failed: {error}"
    if base.replica.state.voters != (identity.node_id,):
        fix = f"The state was saved to {snapshot}. The node will restart as an observer."
        return EXIT_FAILED, str(replace(fault, instruction=fix))
    options = ("--data", str(paths.data), "--confirm", identity.incarnation[:8])
    command = ("operator", "snapshot", "restore", str(snapshot), *options)
    fix = "The state was saved from memory. Restore it before you start the node again"
    return EXIT_REFUSED, str(replace(fault, instruction=fix, command=command))
