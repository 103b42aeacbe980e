"""Report a state format in which this release does not work."""

from collections.abc import Iterator

from ringrift.cluster.state.formats import MIN_WORKING_FORMAT
from ringrift.node.health.names import join_names
from ringrift.node.health.scan import Scan
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield a problem that names the nodes which keep the cluster on an old state format."""
    state = scan.state
    if state.can_work:
        return
    outdated = state.members.find_outdated_nodes(MIN_WORKING_FORMAT, state.voters)
    if not outdated:
        return
    names = join_names(sorted(scan.names.get(node, node) for node in outdated))
    advice = (
        f"Upgrade {names}, and delete any format-hold file in the data directory. To keep "
        "training during the upgrade, return to the previous release and upgrade to 0.6.0 first"
    )
    yield kinds.FORMAT_TOO_OLD.build(
        f"the cluster uses state format {state.parameters.current.format}, but this release needs "
        f"{MIN_WORKING_FORMAT} or newer",
        fix=[FixStep(advice)],
    )
