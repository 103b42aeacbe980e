"""The weakest test that a certificate may rest on.

The signers of a certificate choose its terms, so a verifier cannot accept them as they are. The
minimums are the default settings. A cluster may lower those settings: its certificates still verify
if their games would also have passed under the minimums.
"""

from typing import Final

from msgspec.structs import replace

from ringrift.stats.promotion import DEFAULT_SETTINGS
from ringrift.wire.panels import Terms

MAX_ERROR: Final = 0.035
"""The highest error rate that a release has given a sequential test."""
MINIMUMS: Final[dict[str, float]] = {
    "openings": 20,  # The lowest value of `pipeline.evaluation_openings`.
    "minimum_games": DEFAULT_SETTINGS.minimum_games,
    "minimum_openings": DEFAULT_SETTINGS.minimum_openings,
    "distinct_share": DEFAULT_SETTINGS.distinct_share,
}


def _find_corrections(terms: Terms) -> dict[str, float]:
    corrections = {name: limit for name, limit in MINIMUMS.items() if getattr(terms, name) < limit}
    return corrections | ({"error": MAX_ERROR} if terms.error > MAX_ERROR else {})


def raise_to_minimum(terms: Terms) -> Terms:
    """Return a copy in which no term is weaker than its minimum."""
    return replace(terms, **_find_corrections(terms))


def list_weak_terms(terms: Terms) -> tuple[str, ...]:
    """Describe each term that is weaker than its minimum."""
    return tuple(
        f"{name} is {getattr(terms, name)} (at {'most' if name == 'error' else 'least'} {limit})"
        for name, limit in _find_corrections(terms).items()
    )
