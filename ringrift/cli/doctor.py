"""The `doctor` command."""

import sys
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.target import (
    DEFAULT_PROFILE,
    AsJson,
    DataDirectory,
    PortOffset,
    fail,
    print_json,
)

if TYPE_CHECKING:
    pass


def doctor(
    *,
    profile: Annotated[
        str | None,
        Parameter(help="Profile name or .toml path. Default: the one that the node last used."),
    ] = None,
    data: DataDirectory = None,
    port_offset: PortOffset = 0,
    as_json: AsJson = False,
) -> None:
    """Run all diagnostic checks and print the results."""
    from ringrift.doctor.runner import (
        all_passed,
        build_checks,
        format_report,
        resolve_installation,
        run_checks,
    )
    from ringrift.node.lifecycle.locate import locate
    from ringrift.node.runtime.directory import PathError

    # `resolve_directory` would exit on an unusable directory, which the checks should report.
    try:
        installation = resolve_installation(
            locate(profile or DEFAULT_PROFILE, data).data, profile, port_offset
        )
    except PathError as error:
        fail(str(error), 2)
    if sys.stderr.isatty():
        print("Checking this machine …", file=sys.stderr)
    found = run_checks(build_checks(installation))
    if as_json:
        print_json(found)
    else:
        sys.stdout.write(format_report(found))
    raise SystemExit(0 if all_passed(found) else 1)
