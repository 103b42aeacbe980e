"""Count what happened to the games of an import."""

from collections import Counter
from dataclasses import dataclass, field

from ringrift.train.data.archive.errors import REASON_DESCRIPTIONS, Reason
from ringrift.wire.text import printable


@dataclass(slots=True)
class GameCounts:
    """The outcomes of the games in one or more files.

    Attributes:
        imported: New games by configuration, including completed and truncated games.
        completed: Imported games whose last turn was finished by the conversion.
        truncated: Imported games that end earlier than their record.
        resumed: Duplicate and rejected games that an earlier import had already read.
        examples: The location and details of the first rejected game for each reason.
        missing_configs: The configurations behind the reason `config_not_in_cluster`.
    """

    imported: Counter[str] = field(default_factory=Counter[str])
    completed: int = 0
    truncated: int = 0
    duplicate: int = 0
    resumed: int = 0
    rejected: Counter[Reason] = field(default_factory=Counter[Reason])
    examples: dict[Reason, str] = field(default_factory=dict[Reason, str])
    missing_configs: set[str] = field(default_factory=set[str])

    @property
    def read(self) -> int:
        return self.imported.total() + self.duplicate + self.rejected.total()

    def add(self, other: GameCounts) -> None:
        """Add the counts of another file."""
        self.imported += other.imported
        self.completed += other.completed
        self.truncated += other.truncated
        self.duplicate += other.duplicate
        self.resumed += other.resumed
        self.rejected += other.rejected
        self.examples = other.examples | self.examples
        self.missing_configs |= other.missing_configs

    def to_json(self) -> dict[str, object]:
        return {
            "read": self.read,
            "imported": self.imported.total(),
            "completed": self.completed,
            "truncated": self.truncated,
            "duplicate": self.duplicate,
            "rejected": self.rejected.total(),
            "resumed": self.resumed,
            "imported_by_config": dict(sorted(self.imported.items())),
            "rejected_by_reason": dict(self.rejected.most_common()),
            "rejected_examples": self.examples,
        }

    def format_summary(self) -> str:
        return (
            f"{self.imported.total():,} new, {self.duplicate:,} duplicate, "
            f"{self.rejected.total():,} rejected"
        )

    def format_report(self, *, dry_run: bool) -> str:
        """Return a table of the outcomes."""
        configs = ", ".join(f"{name} {count:,}" for name, count in sorted(self.imported.items()))
        resumed = f"{self.resumed:,} were already read by an earlier import" if self.resumed else ""
        rows: list[tuple[str, int | None, str]] = [
            ("Games read", self.read, resumed),
            ("Would import" if dry_run else "Imported", self.imported.total(), configs),
            ("  completed", self.completed, "moves were added to finish the last turn"),
            ("  truncated", self.truncated, "the current rules end the game earlier"),
            ("Duplicate", self.duplicate, ""),
            ("Rejected", self.rejected.total(), ""),
        ]
        for reason, count in self.rejected.most_common():
            rows.append((f"  {reason}", count, REASON_DESCRIPTIONS[reason]))
            rows.append(("", None, f"first: {printable(self.examples[reason])}"))
        labels = max(len(row[0]) for row in rows)
        numbers = len(f"{self.read:,}")
        return "\n".join(
            f"{label:{labels}}  {'' if count is None else f'{count:,}':>{numbers}}  {note}".rstrip()
            for label, count, note in rows
        )
