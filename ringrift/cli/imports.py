"""`ringrift import`: add games and models from files to a running cluster."""

import os
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.json_result import json_result
from ringrift.cli.shared.target import (
    DEFAULT_PROFILE,
    AsJson,
    DataDirectory,
    Profile,
    Target,
    fail,
    format_target_options,
    open_client,
    resolve_directory,
)
from ringrift.connection.addresses import is_user_directory

if TYPE_CHECKING:
    from ringrift.client import Client
    from ringrift.ops.imports.importer import Importer


def import_files(
    *files: Annotated[
        Path,
        Parameter(
            help="Shards, models, optimizer states, SQLite or JSONL files of games (optionally "
            "gzipped), directories to search, or a built-in model such as hex8_2p:builtin."
        ),
    ],
    source: Annotated[
        str | None,
        Parameter(
            name="--from",
            help="Label for this import, as used by `games drop --import`. Default: the file's "
            "name or the directory's path.",
        ),
    ] = None,
    dry_run: Annotated[
        bool,
        Parameter(negative="", help="Only check the files and replay the games. Needs no node."),
    ] = False,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Import games and models through a node on this machine."""
    from ringrift.ops.imports.run import ImportRun, normalize_label

    if not files:
        fail("Specify at least one file or directory to import", 2)
    if source is not None and not normalize_label(source):
        fail("--from is empty. Provide a label or omit the option", 2)
    with json_result(as_json) as result, ExitStack() as stack:
        importer = None
        if not dry_run:
            directory = resolve_directory(profile, data)
            if is_user_directory(directory):
                fail(
                    f"{directory} holds no node. Run the import on a machine with a running node", 2
                )
            client = stack.enter_context(open_client(Target(profile, directory)))
            options = format_target_options(profile, data)
            importer = _create_importer(client, directory, profile, options)
        run = ImportRun(importer, source)
        result.update(run.execute(files))
    if run.exit_code:
        raise SystemExit(run.exit_code)


def _create_importer(client: "Client", directory: Path, profile: str, options: str) -> "Importer":
    from ringrift.node.lifecycle.recovery import RecoveryError
    from ringrift.node.runtime.profile import load_settings
    from ringrift.node.runtime.settings import SettingsError
    from ringrift.ops.imports.importer import Importer, fetch_state

    try:
        floor_bytes = load_settings(profile, os.environ).node.disk_floor_bytes
        state = fetch_state(client)
    except SettingsError as error:
        fail(str(error), 2)
    except (RecoveryError, OSError) as error:
        fail(f"Cannot load the node's state to check for duplicates: {error}", 1)
    if directory.stat().st_uid != os.geteuid():
        fail(f"The node in {directory} belongs to another user. Run the import as that user", 2)
    return Importer(client, state, directory, floor_bytes, options)
