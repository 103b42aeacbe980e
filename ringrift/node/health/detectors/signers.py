"""Report a multi-node cluster that has too few voters that can sign certificates."""

from collections.abc import Iterator, Sequence

from ringrift.node.health.names import join_names
from ringrift.node.health.quorum import suggest_recovery
from ringrift.node.health.scan import Scan
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield a warning unless two voters can sign and one of them is up."""
    signers = scan.state.members.signers()
    if signers is None or len(list(scan.state.members.nodes())) < 2:
        return
    names = [scan.names[node] for node in signers]
    if not signers:
        because = "no current member has a signing certificate"
        yield kinds.NO_SIGNER.build(because, fix=_suggest_signer(scan, signers))
    elif all(scan.observed.is_alive(node) is False for node in signers):
        because = f"every signer is unreachable: {join_names(names)}"
        fix = [suggest_recovery(scan.observed, signers[0], names[0])]
        yield kinds.NO_SIGNER.build(because, fix=fix)
    elif len(signers) == 1:
        because = "no other voter has a signing certificate"
        yield kinds.SINGLE_SIGNER.build(because, name=names[0], fix=_suggest_signer(scan, signers))


def _suggest_signer(scan: Scan, signers: Sequence[str]) -> tuple[FixStep, ...]:
    observed = scan.observed
    candidates = [node for node in scan.state.voters if node not in signers and node in scan.names]
    if not candidates:
        command = ("token", "create", "--role", "voter")
        return (FixStep("Add two more voters, with one token each", command, voter=True),)
    voter = min(candidates, key=lambda node: (observed.is_down(node), node != observed.me))
    name = scan.names[voter]
    return (
        FixStep(
            f"Copy the cluster's root key to {name} as ringrift-root.pem and run",
            ("operator", "authority", "--root", "ringrift-root.pem"),
            node=voter,
        ),
        FixStep("Delete that copy and restart", ("restart", name)),
    )
