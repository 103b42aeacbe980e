"""A minimal reference model of the work queue."""

from dataclasses import dataclass, field

NODES = ("n", "m", "g")
GPU = "g"
CONFIGS = ("hex8_2p", "square8_2p")
UNSUCCESSFUL = ("failed", "cancelled")


@dataclass
class Expected:
    """The expected state of an item. `effective` counts its applied completions."""

    kind: str
    config: str
    priority: int
    gpu: bool
    waits: list[int]
    target: str | None
    state: str = "pending"
    attempts: int = 0
    claim: int | None = None
    owner: str = ""
    excluded: list[str] = field(default_factory=list)
    effective: int = 0
    retry_of: int | None = None
    root: int | None = None


class Model:
    """The expected queue contents after the commands so far."""

    def __init__(self, attempts: int) -> None:
        self.items: dict[int, Expected] = {}
        self.boots = dict.fromkeys(NODES, 1) | {"m": 0, "g": 0}
        self.draining: set[str] = set()
        self.paused: set[str] = set()
        self.met: set[int] = set()
        self._attempts = attempts

    def may_depend_on(self, items: list[int]) -> bool:
        return all(i in self.items and self.items[i].state not in UNSUCCESSFUL for i in items)

    def add(
        self,
        item: int,
        kind_and_config: tuple[str, str],
        priority: int,
        *,
        gpu: bool,
        waits: list[int],
        target: str | None,
    ) -> None:
        self.items[item] = Expected(*kind_and_config, priority, gpu, [], target)
        self.items[item].waits = [i for i in waits if self.items[i].state != "completed"]

    def waits_for(self, item: int) -> set[int]:
        return {i for i in self.items[item].waits if self._state(i) in ("pending", "claimed")}

    def _state(self, item: int) -> str:
        return self.items[item].state if item in self.items else "gone"

    def claim(
        self, node: str, kinds: tuple[str, ...], slots: int, claim: int
    ) -> tuple[tuple[int, ...], dict[str, int], set[str]]:
        """Apply a claim. Return the granted items, rejection counts and claimable kinds."""
        waiting = [i for i, row in self.items.items() if row.state == "pending"]
        waiting.sort(key=lambda i: (-self.items[i].priority, i))
        claimable = {
            self.items[i].kind for i in waiting if not self._find_rejection(node, kinds, i)
        }
        granted: list[int] = []
        rejections: dict[str, int] = {}
        for item in waiting:
            row = self.items[item]
            rejection = self._find_rejection(node, kinds, item) or (
                "slots" if len(granted) == slots else ""
            )
            if rejection:
                rejections[rejection] = rejections.get(rejection, 0) + 1
                continue
            row.state, row.claim, row.owner = "claimed", claim, node
            row.attempts += 1
            granted.append(item)
        assert len(granted) + sum(rejections.values()) == len(waiting)
        return tuple(granted), rejections, claimable

    def _find_rejection(self, node: str, kinds: tuple[str, ...], item: int) -> str:
        row = self.items[item]
        capable = [n for n in NODES if n == GPU or not row.gpu]
        others = [n for n in capable if n not in self.draining and n not in row.excluded]
        reasons = {
            "kind": row.kind not in kinds,
            "gpu": node not in capable,
            "excluded": node in row.excluded and others != [],
            "target": row.target is not None and row.target != node,
            "paused": row.config in self.paused,
            "waiting": self.waits_for(item) != set(),
        }
        return next((reason for reason, holds in reasons.items() if holds), "")

    @staticmethod
    def _is_held_by(row: Expected, node: str) -> bool:
        return (row.state, row.owner) == ("claimed", node)

    def holds(self, item: int, claim: int) -> bool:
        row = self.items.get(item)
        return row is not None and (row.state, row.claim) == ("claimed", claim)

    def complete(self, item: int, claim: int) -> bool:
        row = self.items.get(item)
        if self.holds(item, claim) and row is not None:
            row.state = "completed"
            row.effective += 1
            self.met.add(item if row.root is None else row.root)
        return row is not None and (row.state, row.claim) == ("completed", claim)

    def end_claim(self, item: int, claim: int, *, counts: bool) -> bool:
        if not self.holds(item, claim):
            return False
        row = self.items[item]
        row.claim = None
        row.state = "pending"
        if not counts:
            row.attempts -= 1
            return True
        row.excluded = [n for n in row.excluded if n != row.owner] + [row.owner]
        if row.attempts == self._attempts:
            self._abort(item, "failed")
        return True

    def _abort(self, item: int, state: str) -> None:
        self.items[item].state, self.items[item].claim = state, None
        for other, row in self.items.items():
            if row.state == "pending" and item in row.waits:
                self._abort(other, "failed")

    def cancel(self, item: int) -> bool:
        if self._state(item) in ("pending", "claimed"):
            self._abort(item, "cancelled")
        return self._state(item) == "cancelled"

    def retry(self, item: int, new: int) -> bool:
        row = self.items.get(item)
        if row is None or row.state not in UNSUCCESSFUL:
            return False
        root = item if row.root is None else row.root
        related = [r for i, r in self.items.items() if root in (i, r.root)]
        # A pair of players has only one match, shared by all retries of the item.
        one_match = (
            related if row.kind == "evaluation" else [r for r in related if r.retry_of == item]
        )
        if any(r.state in ("pending", "claimed") for r in one_match):
            return False
        if row.kind == "evaluation" and root in self.met:
            return False
        fresh = Expected(
            row.kind, row.config, row.priority, row.gpu, [], None, retry_of=item, root=root
        )
        self.items[new] = fresh
        return True

    def release(self, item: int) -> bool:
        if self._state(item) != "pending":
            return False
        self.items[item].target, self.items[item].excluded = None, []
        return True

    def evict(self, item: int) -> None:
        if self._state(item) in ("completed", *UNSUCCESSFUL):
            del self.items[item]

    def restart(self, node: str) -> None:
        for row in self.items.values():
            if self._is_held_by(row, node):
                row.state, row.claim = "pending", None
                row.attempts -= 1
