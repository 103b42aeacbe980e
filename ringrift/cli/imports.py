"""`ringrift import`: add games and models from files to a running cluster.

ringrift import /mnt/old-node --from old-node
ringrift import --dry-run /mnt/archive
"""

import os
from contextlib import ExitStack
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, DataDirectory, NodeProfile
from ringrift.cli.shared.output import Console, json_result, warn
from ringrift.cli.shared.target import Target, open_client
from ringrift.registry.connection import format_target_options
from ringrift.registry.connection.addresses import is_user_directory
from ringrift.settings.location.accounts import require_owner
from ringrift.settings.location.locate import Need, locate_usable
from ringrift.settings.location.paths import DEFAULT_PROFILE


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
    profile: NodeProfile = None,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Import games and models from shards, databases or records.

    Run it on a machine with a running node, or use --dry-run. Accepts shards, models, game records,
    the SQLite and JSONL files of the RingRift AI service, the web game's final states, and
    directories of these. Every game is replayed, games that the cluster already has are skipped,
    and an interrupted import resumes. A model becomes a candidate, and keeps its optimizer state if
    that is imported with it. Exits 2 if a file is unusable and 1 if retrying may help; the other
    files are still imported.
    """
    from ringrift.ops.imports.importer import Importer
    from ringrift.ops.imports.labels import normalize_label
    from ringrift.ops.imports.run import ImportRun
    from ringrift.settings.profile import load_settings

    if not files:
        raise UserError("Specify at least one file or directory to import")
    if source is not None and not normalize_label(source):
        raise UserError("--from is empty. Provide a label or omit the option")
    with json_result(as_json) as result, Console() as console, ExitStack() as stack:
        importer = None
        if not dry_run:
            directory = locate_usable(profile, data, warn, Need.CONNECTION)
            if is_user_directory(directory):
                raise UserError(
                    f"{directory} holds no node. Run the import on a machine with a running node"
                )
            require_owner(directory)
            client = stack.enter_context(open_client(Target(profile, directory)))
            floor_bytes = load_settings(
                profile or DEFAULT_PROFILE, os.environ
            ).node.disk_floor_bytes
            options = format_target_options(profile, data)
            importer = Importer(client, directory, floor_bytes, options)
        run = ImportRun(importer, source, console)
        result.update(run.execute(files))
    if run.exit_code:
        raise SystemExit(run.exit_code)
