"""Filter and describe cluster events."""

from ringrift.wire.views import EventView


def event_matches(event: EventView, words: str) -> bool:
    """Return whether every word occurs in the event, ignoring case."""
    searched = " ".join((event.name, event.config or "", event.node or "", event.text)).lower()
    return all(word in searched for word in words.lower().split())
