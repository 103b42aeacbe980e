"""Views of evaluation panels."""

from typing import Literal

from ringrift.wire.views.base import View

PanelPhase = Literal["waiting", "match", "audit", "investigation", "vote", "finished"]


class PanelMemberView(View, frozen=True):
    """A panel member and its agreed results against the champion, or else the heuristic.

    Attributes:
        node: The member's node ID.
        name: The member's name, or its ID if it is no longer known.
        games: Games played.
        wins: Games that the candidate won.
        excluded: Whether its results were discarded after an audit, quarantine or revocation.
        vote: Whether it approved the promotion, or None if it has not voted.
    """

    node: str
    name: str
    games: int
    wins: int
    excluded: bool
    vote: bool | None


class PanelView(View, frozen=True):
    """The nodes that evaluate, or have evaluated, a candidate together.

    Attributes:
        phase: What the panel is doing.
        members: The members, in panel order.
        quorum: The number of members that must agree.
        replayed: The number of games that auditors replayed.
        disputed: Whether a result was missing, discarded or not reproduced, so that the robust test
            applies. This is normal on mixed hardware.
    """

    phase: PanelPhase
    members: tuple[PanelMemberView, ...]
    quorum: int
    replayed: int
    disputed: bool
