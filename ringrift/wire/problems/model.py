"""The definition of a problem kind, and the identity of a problem."""

import math
from collections.abc import Iterable
from dataclasses import KW_ONLY, dataclass

from msgspec.structs import replace

from ringrift.wire.actions import ActionRequest
from ringrift.wire.views import FixStep, ProblemView, Severity, Subject

ProblemId = tuple[str, str]
"""A problem's kind and subject. It stays the same when the problem's text changes."""


@dataclass(frozen=True, slots=True)
class ProblemKind:
    """A row of the catalog. `{name}` in the title and the fix is the name of the subject.

    Attributes:
        code: The `kind` in JSON, metrics and alerts. It must not change.
        severity: The default severity.
        title: The default `what`.
        description: When it is reported, for the reference page.
        effect: The default `so`.
        fix: The default fix.
        subject: The type of object affected.
        local: Whether only the affected node can detect it. That node then reports it to the rest.
        report_after_s: How long it must last to be reported, which filters out transient faults.
        escalate_after_s: The age at which a warning becomes a problem.
        clear_after_s: How long it must be absent, so that a value near a threshold does not flap.
        root_causes: The kinds that absorb it if the same node has them, most severe first.
        blocks_work: Whether it absorbs the reports of work that its node would otherwise run.
        hides_others: Whether it makes this node's view of the cluster unreliable.
        check: The check of `ringrift doctor` that shows it.
    """

    code: str
    severity: Severity
    title: str
    description: str
    _: KW_ONLY
    effect: str = ""
    fix: tuple[FixStep, ...] = ()
    subject: Subject = "cluster"
    local: bool = False
    report_after_s: float = 0.0
    escalate_after_s: float = math.inf
    clear_after_s: float = 0.0
    root_causes: tuple[ProblemKind, ...] = ()
    blocks_work: bool = False
    hides_others: bool = False
    check: str = "problems"

    def build(
        self,
        because: str,
        about: str = "",
        name: str = "",
        *,
        key: str = "",
        so: str = "",
        fix: Iterable[FixStep] = (),
        severity: Severity | None = None,
        since_s: float | None = None,
        remedy: ActionRequest | None = None,
    ) -> ProblemView:
        """Build a problem of this kind. Omitted fields come from the catalog.

        Args:
            because: The cause.
            about: The ID of the subject.
            name: The subject's display name. Defaults to `about`.
            key: The problem's identity within its kind, if `about` can change while it lasts.
            so: The consequence.
            fix: The steps that resolve it.
            severity: The severity.
            since_s: Its age, if it began before it was detected.
            remedy: An action that resolves it.
        """
        name = name or about
        return ProblemView(
            kind=self.code,
            severity=severity or self.severity,
            what=self.title.replace("{name}", name),
            because=because,
            so=so or self.effect,
            subject=self.subject,
            about=about,
            key=key,
            since_s=since_s,
            remedy=remedy,
            fix=tuple(fix) or tuple(_insert_name(step, name) for step in self.fix),
        )


def _insert_name(step: FixStep, name: str) -> FixStep:
    command = tuple(word.format(name=name) for word in step.command)
    return replace(step, text=step.text.format(name=name), command=command)


def identify(problem: ProblemView) -> ProblemId:
    """Return the identity by which timers, events and alerts track a problem."""
    return problem.kind, problem.key or problem.about
