"""The `doctor` command.

ringrift doctor
ringrift doctor --list
ringrift doctor --fix
ringrift doctor clocks voters --url https://gpu-3:8775
"""

import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, DataDirectory, PortOffset, flag
from ringrift.cli.shared.output import Console, print_json, warn
from ringrift.cli.shared.paths import NameOrPath
from ringrift.cli.shared.target import Target
from ringrift.registry.connection.addresses import is_user_directory
from ringrift.settings.location.locate import Need, locate
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.client import Address
    from ringrift.doctor.check import Installation


def doctor(
    *checks: Annotated[str, Parameter(help="Checks to run, as named by --list. Default: all.")],
    list_checks: Annotated[bool, flag("List the checks without running them.", "--list")] = False,
    fix: Annotated[
        bool, flag("Perform safe repairs on this machine, then run the checks again.")
    ] = False,
    url: Annotated[
        str | None,
        Parameter(
            help="URL of a node to check remotely, with the credentials in --data. Default: the "
            "local node or, for an operator or viewer, the address shown by `ringrift remote`."
        ),
    ] = None,
    profile: Annotated[
        NameOrPath | None,
        Parameter(help="Profile name or .toml path. Default: the one that the node last used."),
    ] = None,
    data: DataDirectory = None,
    port_offset: PortOffset = 0,
    as_json: AsJson = False,
) -> None:
    """Diagnose a machine and its cluster, and suggest fixes.

    Exits 1 if a check or repair fails. Repairs nothing without --fix. The first run compiles the
    game engine, which takes a few minutes.
    """
    from ringrift.doctor.engine import has_missing_kernels
    from ringrift.doctor.report import format_report
    from ringrift.doctor.runner import all_passed, build_checks, run_and_repair, run_checks
    from ringrift.ops.doctor_progress import DoctorProgress

    _require_known_checks(checks)
    if list_checks:
        if fix:
            raise UserError("--list runs no checks, so it cannot be combined with --fix")
        _print_catalog(checks, as_json)
        return
    installation = _resolve_installation(profile, data, url, port_offset)
    if installation.url is not None and port_offset:
        raise UserError("--port-offset applies only to a local node; put the port in --url instead")
    _print_progress(f"Checking {installation.url or 'this machine'} …")
    with Console() as console:
        inspect_cache = partial(has_missing_kernels, installation.data)
        progress = DoctorProgress(console, inspect_cache, prints_results=not (fix or as_json))
        if fix:
            results = run_and_repair(
                installation,
                checks,
                lambda check: console.note(f"Repairing {check} …"),
                progress,
                progress.add_stage,
            )
        else:
            results = run_checks(build_checks(installation, checks, progress.add_stage), progress)
    if as_json:
        print_json(results)
    else:
        sys.stdout.write(format_report(results, progress.printed))
        if fix and not any(result.repaired or result.repair_error for result in results):
            print("Nothing was changed: no finding has an automatic repair.")
    raise SystemExit(0 if all_passed(results) else 1)


def _print_progress(message: str) -> None:
    if sys.stderr.isatty():
        print(printable(message), file=sys.stderr)


def _require_known_checks(ids: Sequence[str]) -> None:
    import difflib

    from ringrift.doctor.catalog import CHECKS

    known = [spec.id for spec in CHECKS]
    for given in ids:
        if given not in known:
            close = difflib.get_close_matches(given, known, n=1)
            hint = f"did you mean {close[0]!r}?" if close else "see `ringrift doctor --list`"
            raise UserError(f"Unknown check {given!r}; {hint}")


def _print_catalog(ids: Sequence[str], as_json: bool) -> None:
    from ringrift.doctor.catalog import CHECKS
    from ringrift.doctor.report import format_catalog

    specs = [spec for spec in CHECKS if not ids or spec.id in ids]
    if as_json:
        fields = ("id", "family", "name", "description", "remote")
        print_json([{field: getattr(spec, field) for field in fields} for spec in specs])
    else:
        sys.stdout.write(format_catalog(specs))


def _resolve_installation(
    profile: str | None, data: Path | None, url: str | None, port_offset: int
) -> Installation:
    """Select a node as other commands do, but accept an unusable directory so it can be checked."""
    from ringrift.client import Remote
    from ringrift.doctor.runner import resolve_installation

    target = Target(profile, data, url)
    directory = locate(profile, data, warn, Need.ACCESS if url is None else Need.CREDENTIALS)
    if url is None and not is_user_directory(directory):
        return resolve_installation(directory, profile, port_offset)
    address = _choose_address(
        [replace(it, read_only=True) if isinstance(it, Remote) else it for it in target.locate()]
    )
    if isinstance(address, Remote):
        return resolve_installation(address.data, profile, port_offset, address)
    return resolve_installation(directory, profile, port_offset, str(address))


def _choose_address(addresses: Sequence[Address]) -> Address:
    """Return the first address that responds, or else the preferred address. Save nothing."""
    from ringrift.client import AddressError, Client, ClientError
    from ringrift.registry.connection.failover import connect_to_any

    try:
        client = connect_to_any(addresses, warn)[0] if len(addresses) > 1 else Client(addresses[0])
    except AddressError:
        raise
    except ClientError:
        return addresses[0]  # The checks report the cause.
    with client:
        return client.address
