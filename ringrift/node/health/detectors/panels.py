"""Report quarantined nodes, and evaluation panels that cannot form or finish."""

import hashlib
from collections.abc import Iterator, Mapping
from typing import Final

from msgspec import UNSET

from ringrift.cluster.pipeline.evaluation.challenges import list_queues
from ringrift.cluster.pipeline.evaluation.evaluators import Evaluators
from ringrift.cluster.state.members import Conduct, Member
from ringrift.cluster.state.panels import Abandonments
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.observed import Observation
from ringrift.node.health.scan import Scan
from ringrift.settings.schema import Settings
from ringrift.wire.panels import MIN_PANEL_SIZE
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView

_ALLOW_UNCERTIFIED: Final = FixStep(
    text="Or allow uncertified promotions",
    command=("config", "set", "promotion.consensus=auto"),
    voter=True,
)
MIN_REPEATED_ABANDONMENTS: Final = 2
"""One abandoned panel is routine when workers come and go."""
ABANDONMENT_MEMORY_S: Final = 6 * 3600.0
"""The age at which abandonments are no longer reported, because no panel has been tried since."""


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield problems for quarantined nodes, and for panels that cannot form or finish."""
    state = scan.state
    observed = scan.observed
    for row in state.members.nodes():
        if row.conduct is not UNSET and row.is_quarantined and row.failed_check is None:
            yield _describe_quarantine(observed, row, row.conduct, scan.names[row.id])
    settings = observed.settings
    if settings is None or settings.promotion.consensus == "off":
        return
    is_required = settings.promotion.consensus == "required"
    configs = list(filter(state.configs.is_active, settings.pipeline.configs))
    if is_required and (shortage := _find_shortage(scan, settings, configs)):
        yield shortage
        return
    repeated = [
        row
        for config in configs
        if (row := state.panels.abandonments.get(config)) is not None
        and row.count >= MIN_REPEATED_ABANDONMENTS
        and (observed.age_s(row.at_ms) or 0.0) < ABANDONMENT_MEMORY_S
    ]
    if repeated:
        latest = max(repeated, key=lambda row: row.at_ms)
        yield _describe_abandonments(state, latest, scan.names, is_required=is_required)


def _find_shortage(scan: Scan, settings: Settings, configs: list[str]) -> ProblemView | None:
    """Report the candidate with the fewest evaluators, if they are too few for its panel."""
    state = scan.state
    observed = scan.observed
    names = scan.names
    nodes = [row.id for row in state.members.nodes()]
    evaluators = Evaluators(
        state,
        settings,
        unreachable={node for node in nodes if observed.is_alive(node) is False},
        blocked={
            node
            for node in nodes
            if "evaluation" in dict(observed.get_soft_state(node).hindered or ())
        },
    )
    counts = [
        (len(evaluators.list_seatable(challenge.model)), challenge.model)
        for config in configs
        for queue in list_queues(state, config)
        for challenge in queue.challengers
    ]
    count, model = min(counts, key=lambda pair: pair[0], default=(MIN_PANEL_SIZE, None))
    if model is None or count >= MIN_PANEL_SIZE:
        return None
    unusable = {
        row.id: reason
        for row in evaluators.list_capable(model)
        if row.is_node and (reason := _explain_exclusion(evaluators, row)) is not None
    }
    because = (
        f"promotion.consensus requires {MIN_PANEL_SIZE} nodes that can run their matches, "
        f"and the cluster has {count}"
    )
    listed = sorted(unusable, key=names.__getitem__)[:MIN_PANEL_SIZE]
    return kinds.TOO_FEW_EVALUATORS.build(
        "; ".join([because, *(f"{names[node]} {unusable[node]}" for node in listed)]),
        fix=(
            *(FixStep(text="Find the cause", command=("doctor",), node=it) for it in listed[:1]),
            FixStep(text="Add nodes whose worker.kinds setting includes evaluation"),
            _ALLOW_UNCERTIFIED,
        ),
    )


def _explain_exclusion(evaluators: Evaluators, row: Member) -> str | None:
    """Return why a capable node cannot join a panel, or None if it can."""
    if row.id in evaluators.unreachable:
        return "is unreachable"
    if row.is_quarantined:
        return "is quarantined"
    if not row.is_schedulable:
        return "is draining"
    if row.id in evaluators.blocked:
        return "cannot claim work"
    if evaluators.is_failing(row.id):
        return "keeps failing its evaluation jobs"
    return None if row.panel_key else "needs an upgrade"


def _describe_abandonments(
    state: ClusterState, row: Abandonments, names: Mapping[str, str], *, is_required: bool
) -> ProblemView:
    members = state.members.rows
    present = [node for node in row.nodes if node in members and members[node].is_node]
    culprits = ", ".join(names.get(node, node) for node in row.nodes)
    because = f"the last {row.count} panels were abandoned, most recently because {row.reason}"
    return kinds.PANELS_FAILING.build(
        f"{because} ({culprits})" if row.nodes else because,
        severity="problem" if is_required else None,
        so=kinds.TOO_FEW_EVALUATORS.effect if is_required else "",
        fix=(
            *(FixStep(text="Find the cause", command=("doctor",), node=it) for it in present[:1]),
            FixStep(text="Add long-lived nodes whose worker.kinds setting includes evaluation"),
            *([_ALLOW_UNCERTIFIED] if is_required else []),
        ),
    )


def _describe_quarantine(
    observed: Observation, row: Member, conduct: Conduct, name: str
) -> ProblemView:
    model = (conduct.model or "")[:8]
    if conduct.fork is None:
        because = f"it failed two audits; for model {model}, {conduct.audit}"
    else:
        first, second = (hashlib.sha256(event).hexdigest()[:8] for event in conduct.fork)
        because = f"it signed the conflicting events {first} and {second} for model {model}"
    demote = FixStep(text="Or demote it", command=("operator", "role", name, "node"), voter=True)
    revoke = "Then revoke it" if row.role == "voter" else "Or remove it permanently"
    return kinds.NODE_QUARANTINED.build(
        because,
        row.id,
        name,
        fix=(
            FixStep(text="Check its hardware and installation", command=("doctor",), node=row.id),
            FixStep(
                text="If you trust it again", command=("operator", "release", name), voter=True
            ),
            *([demote] if row.role == "voter" else []),
            FixStep(text=revoke, command=("operator", "revoke", name), voter=True),
        ),
        since_s=observed.age_s(conduct.at_ms),
    )
