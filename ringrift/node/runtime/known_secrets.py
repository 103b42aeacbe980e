"""Find the secrets that a node holds, so that they can be redacted wherever they appear."""

from collections.abc import Iterator
from contextlib import suppress

import msgspec

from ringrift.base.bounded import MIB, read_bounded
from ringrift.settings.directory import NodePaths
from ringrift.settings.schema import SECTIONS, Settings
from ringrift.wire.redaction import find_secrets

KEY_FILES = ("node.key", "signer.key")


def find_node_secrets(paths: NodePaths, settings: Settings | None) -> Iterator[str]:
    """Yield the private keys in the data directory and the secrets in the settings, if given."""
    for name in KEY_FILES:
        with suppress(OSError):  # Keys are also recognized by their format.
            yield read_bounded(paths.tls / name, MIB).decode(errors="replace")
    if settings is not None:
        for section in SECTIONS:
            fields = msgspec.structs.asdict(getattr(settings, section))
            yield from find_secrets(
                {name: value for name, value in fields.items() if isinstance(value, str)}
            )
