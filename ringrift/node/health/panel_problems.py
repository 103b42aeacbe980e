"""Report quarantined nodes, and clusters that are too small for mandatory consensus."""

import hashlib
from collections.abc import Iterator, Mapping

from msgspec import UNSET

from ringrift.node.health.observed import Observation
from ringrift.node.pipeline.evaluation import group_candidates
from ringrift.node.pipeline.panel_members import list_evaluators
from ringrift.node.state.members import Conduct, Member
from ringrift.node.state.state import ClusterState
from ringrift.wire.panels import MIN_PANEL_SIZE
from ringrift.wire.views import FixStep, ProblemView


def find_panel_problems(
    state: ClusterState, observed: Observation, names: Mapping[str, str]
) -> Iterator[ProblemView]:
    """Yield a problem for each quarantined node, and one if a required panel cannot form."""
    for row in state.members.nodes():
        if row.conduct is not UNSET and row.conduct.is_quarantined:
            yield _describe_quarantine(observed, row, row.conduct, names[row.id])
    settings = observed.settings
    if settings is None or settings.promotion.consensus != "required":
        return
    unreachable = {row.id for row in state.members.nodes() if observed.is_alive(row.id) is False}
    counts = [
        len(list_evaluators(state, group[-1], settings, unreachable))
        for config in filter(state.configs.is_active, settings.pipeline.configs)
        for group in group_candidates(state, config)
        if not any(state.panels.find_open(model.sha256) for model in group)
    ]
    if counts and min(counts) < MIN_PANEL_SIZE:
        yield ProblemView(
            kind="too_few_evaluators",
            severity="problem",
            what="candidates cannot be evaluated",
            because=f"promotion.consensus requires {MIN_PANEL_SIZE} upgraded nodes that can run "
            f"their matches, and the cluster has {min(counts)}",
            so="no model is promoted",
            fix=(
                FixStep(text="Add nodes whose worker.kinds setting includes evaluation"),
                FixStep(
                    text="Or allow uncertified promotions",
                    command=("config", "set", "promotion.consensus=auto"),
                    voter=True,
                ),
            ),
        )


def _describe_quarantine(
    observed: Observation, row: Member, conduct: Conduct, name: str
) -> ProblemView:
    model = conduct.model[:8]
    if conduct.fork is None:
        because = f"it failed two audits; for model {model}, {conduct.audit}"
    else:
        first, second = (hashlib.sha256(event).hexdigest()[:8] for event in conduct.fork)
        because = f"it signed the conflicting events {first} and {second} for model {model}"
    demote = FixStep(text="Or demote it", command=("operator", "role", name, "node"), voter=True)
    revoke = "Then revoke it" if row.role == "voter" else "Or remove it permanently"
    return ProblemView(
        kind="node_quarantined",
        severity="problem",
        what=f"{name} is quarantined",
        because=because,
        so="it gets no work, and its unconfirmed evaluation results were discarded",
        fix=(
            FixStep(text="Check its hardware and installation", command=("doctor",), node=row.id),
            FixStep(
                text="If you trust it again", command=("operator", "release", name), voter=True
            ),
            *([demote] if row.role == "voter" else []),
            FixStep(text=revoke, command=("operator", "revoke", name), voter=True),
        ),
        subject="node",
        about=row.id,
        since_s=observed.age_s(conduct.at_ms),
    )
