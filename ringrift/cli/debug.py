"""The `debug` command.

ringrift debug --output support.tar.gz
"""

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ringrift.base.format import format_size
from ringrift.cli.shared.options import AsJson, flag
from ringrift.cli.shared.output import Console, print_json
from ringrift.cli.shared.paths import parse_destination
from ringrift.cli.shared.target import LOCAL_NODE, Target
from ringrift.wire.text import printable


def debug(
    *,
    output: Annotated[
        Path | None,
        Parameter(
            help="New file to write, or a directory for it. Default: ringrift-debug-TIME.tar.gz in "
            "the working directory.",
            converter=parse_destination,
        ),
    ] = None,
    skip_doctor: Annotated[bool, flag("Do not run `ringrift doctor`.")] = False,
    as_json: AsJson = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Write a support archive without secrets.

    Collects versions, status, settings, diagnostics and logs. Works with --url, and when the node
    is stopped. The archive's manifest lists anything that could not be collected.
    """
    from ringrift.ops.support.sources import write_support_archive

    with Console() as console:
        console.progress("Collecting diagnostics …")
        connection = target.create_connection()
        path, manifest = write_support_archive(connection, output, run_doctor=not skip_doctor)
    size = path.stat().st_size
    if as_json:
        result = {"path": str(path.absolute()), "bytes": size}
        print_json(result | {"files": manifest.files, "missing": manifest.missing})
        return
    print(f"Wrote {printable(str(path))} ({len(manifest.files)} files, {format_size(size)}).")
    reasons: dict[str, list[str]] = {}
    for missing, reason in manifest.missing.items():
        reasons.setdefault(reason, []).append(missing)
    for reason, names in reasons.items():
        print(printable(f"Not collected: {', '.join(names)}") + f"\n  {printable(reason)}")
    print("Secrets are redacted, but host names, addresses and paths are included.")
