"""Views of a rolling upgrade and of the cluster's running costs."""

from ringrift.wire.views.base import View


class UpgradeView(View, frozen=True):
    """The progress of an upgrade: nodes run different builds, or hold the state format.

    Attributes:
        builds: The number of nodes that run each build, most common first.
        total: The number of nodes with a known build.
        target: The build that is being installed, or None if unknown.
        upgraded: The number of nodes that run `target`, or None if unknown.
        held_by: The IDs of the nodes that are known to hold the state format.
        held_s: The age of the oldest hold in seconds, or None if there is no hold.
    """

    builds: dict[str, int]
    total: int
    target: str | None = None
    upgraded: int | None = None
    held_by: tuple[str, ...] = ()
    held_s: float | None = None


class CostView(View, frozen=True):
    """The hourly cost of all nodes, and of billed instances that have not joined.

    Attributes:
        per_hour: The sum of the known costs, in US dollars.
        known: The number of machines with a known cost.
        unknown: The number of machines with an unknown cost, which `per_hour` omits.
    """

    per_hour: float
    known: int
    unknown: int
