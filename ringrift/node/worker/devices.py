"""Spreads children over the graphics cards of this machine. Pure."""

from collections import Counter
from collections.abc import Generator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import contextmanager
from itertools import takewhile

from ringrift.node.health.machine import GpuReading
from ringrift.train.base.gpus import VISIBLE_DEVICES_VARIABLE as VISIBLE_DEVICES_VARIABLE
from ringrift.train.base.gpus import format_cuda_unavailable
from ringrift.wire.job import Failed, Finished, JobSpec, TrainingJob
from ringrift.wire.views import GpuView


def select_visible_gpus(found: Sequence[GpuReading], chosen: str | None) -> tuple[str, ...]:
    """The cards that children may have, of those that this machine has, as `VISIBLE_DEVICES_VARIABLE` names them.

    An operator who `chosen` some by that variable, by number or id, has children use no others;
    NVIDIA's library reads it up to the first name that it does not know.
    """
    if chosen is None:
        return tuple(card.id or str(card.number) for card in found)
    names = (part.strip() for part in chosen.split(","))
    return tuple(takewhile(lambda name: any(card.matches(name) for card in found), names))


def choose_training_gpus(
    job_counts: Mapping[str, int], reserved: AbstractSet[str], limit: int
) -> tuple[str, ...]:
    """The cards of a new fit: every one that no other fit has, but `most` of them.

    `children` counts who has each card, and those `taken` are of fits: games share their card.
    Where all are taken, the fit has the one that fewest have; so it has where cards are parts of
    one (MIG), which NVIDIA's library does not join.
    """
    free = [card for card in job_counts if card not in reserved]
    if not free or any(card.startswith("MIG-") for card in free):
        return (min(job_counts, key=job_counts.__getitem__),)
    chosen = sorted(free, key=job_counts.__getitem__)[:limit]
    return tuple(card for card in free if card in chosen)


class GpuAllocator:
    """Which cards each child has: a fit all that are free, others one that fewest others have.

    One that does not answer is given to nobody meanwhile; one that a job could not use is not until
    the node starts anew, and none is where PyTorch `finds` no card.
    """

    def __init__(self, names: Sequence[str], *, cuda_available: bool = True) -> None:
        self._used = Counter(dict.fromkeys(names, 0))
        self._taken = Counter[str]()
        self._work: dict[str, Counter[str]] = {name: Counter() for name in names}
        self._found: tuple[GpuReading, ...] = ()
        self._silent: tuple[str, ...] = ()
        self._failed = set[str]() if cuda_available else set(names)

    @property
    def names(self) -> tuple[str, ...]:
        """All of them."""
        return tuple(self._used)

    @property
    def available(self) -> tuple[str, ...]:
        """Those that children are given now."""
        return tuple(card for card in self._used if card not in (*self._silent, *self._failed))

    def update(self, found: Sequence[GpuReading]) -> str:
        """Note which cards answer; returns in a few words which are out of use, if any are."""
        self._found = tuple(found)
        self._silent = tuple(
            name for name in self._used if not any(card.matches(name) for card in found)
        )
        out = {
            name: f"{format_cuda_unavailable(name)}; once it can, restart the node"
            for name in self._failed
        }
        out |= {name: f"{name} does not answer" for name in self._silent}
        told = [out[name] for name in self._used if name in out]
        if not told:
            return ""
        more = f" (and {len(told) - 1} more)" if len(told) > 1 else ""
        return f"{len(self.available)} of {len(self._used)} cards work: {told[0]}{more}"

    def record_result(self, cards: str, end: Finished | Failed) -> Finished | Failed:
        """Take out of use what a child that had these cards could not use; returns its `end`."""
        if isinstance(end, Failed):
            self._failed |= {
                card for card in cards.split(",") if format_cuda_unavailable(card) in end.reason
            }
        return end

    def views(self) -> tuple[GpuView, ...]:
        """Each card that answers, and what runs on it."""
        return tuple(
            GpuView(
                name=card.name,
                busy_percent=card.busy_percent,
                memory_used_bytes=card.memory_used_bytes,
                memory_bytes=card.memory_bytes,
                work=tuple(
                    what if count == 1 else f"{count} × {what}"
                    for name, work in self._work.items()
                    if card.matches(name)
                    for what, count in (+work).items()
                ),
            )
            for card in self._found
        )

    @contextmanager
    def allocate(self, job: JobSpec) -> Generator[str]:
        """The cards of one more child, as `VISIBLE_DEVICES_VARIABLE` names them, for as long as it runs.

        Empty where there is none: a child that could find one by itself would take the first, as
        all others do.
        """
        used = {card: self._used[card] for card in self.available}
        if not used:
            yield ""
            return
        if isinstance(job, TrainingJob):
            # Each card has a process, which keeps a core busy and needs a row of every step.
            most = min(job.threads, job.batch_size)
            cards = taken = choose_training_gpus(used, (+self._taken).keys(), most)
        else:
            cards, taken = (min(used, key=used.__getitem__),), ()
        what = f"{type(job).__name__.removesuffix('Job').lower()} of {job.config}"
        self._used.update(cards)
        self._taken.update(taken)
        for card in cards:
            self._work[card][what] += 1
        try:
            yield ",".join(cards)
        finally:
            self._used.subtract(cards)
            self._taken.subtract(taken)
            for card in cards:
                self._work[card][what] -= 1
