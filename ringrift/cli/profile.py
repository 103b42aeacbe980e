"""`ringrift profile`: list, inspect, validate and create machine profiles.

ringrift profile list
ringrift profile show h100 --origin
ringrift profile check worker.toml
ringrift profile new worker.toml --extends cpu
"""

import json
import os
import shlex
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.base.writing import atomic_write
from ringrift.cli.shared.options import AsJson, Profile, flag
from ringrift.cli.shared.output import print_json, warn
from ringrift.cli.shared.paths import NameOrPath
from ringrift.present.table import format_fields
from ringrift.wire.text import printable

app = App(name="profile", help="List, show, validate and create machine profiles.")


@app.command(name="list")
def list_profiles(*, as_json: AsJson = False) -> None:
    """List the built-in profiles."""
    from ringrift.settings.profile import list_builtin_profiles, read_profile_description

    profiles = {
        name: read_profile_description(path)
        for name, path in sorted(list_builtin_profiles().items())
    }
    if as_json:
        print_json(profiles)
        return
    print("\n".join(format_fields(list(profiles.items()))))


@app.command
def show(
    profile: Profile,
    /,
    *,
    origin: Annotated[bool, flag("Also show where each value is set.")] = False,
    as_json: AsJson = False,
) -> None:
    """Show a profile's effective settings, including environment overrides."""
    from ringrift.settings.profile import load_settings, read_setting_origins
    from ringrift.settings.schema import redact_settings
    from ringrift.settings.variables import find_setting_variables

    settings = load_settings(profile, os.environ)
    given = read_setting_origins(profile)
    values = redact_settings(settings)
    overrides = find_setting_variables(os.environ)
    origins = given | {".".join(field): f"variable {name}" for name, field in overrides.items()}
    _warn_about_variables()
    if as_json:
        print_json(
            {name: {"value": v, "origin": origins.get(name)} for name, v in values.items()}
            if origin
            else values
        )
        return
    width = max(len(name) for name in values)
    for name, value in values.items():
        where = f"  ({origins.get(name, 'default')})" if origin else ""
        encoded = msgspec.json.encode(value).decode()
        print(printable(f"{name:<{width}}  {encoded}{where}"))


@app.command
def check(profile: Profile, /, *, as_json: AsJson = False) -> None:
    """Validate a profile. Exits 2 if a setting is invalid or conflicts with another."""
    from ringrift.settings.conflicts import find_conflicts
    from ringrift.settings.profile import load_settings

    settings = load_settings(profile, os.environ)
    for conflict in find_conflicts(settings):
        raise UserError(f"{profile}: {conflict}")
    _warn_about_variables()
    if as_json:
        print_json({"profile": profile, "valid": True})
    else:
        print(f"{profile} is valid")


def _warn_about_variables() -> None:
    from ringrift.settings.variables import list_variable_warnings

    for warning in list_variable_warnings(os.environ):
        warn(warning)


@app.command
def new(
    path: Annotated[Path, Parameter(help="File to create, such as worker.toml.")],
    /,
    *,
    extends: Annotated[NameOrPath, Parameter(help="Profile to inherit settings from.")] = "cpu",
    as_json: AsJson = False,
) -> None:
    """Create a profile file from a template."""
    from ringrift.settings.profile import is_path, resolve_profile_path

    if not is_path(str(path)):
        raise UserError(f"{path}: the file name must end in .toml")
    try:
        parent = resolve_profile_path(extends)
        if is_path(extends):  # The node may start in another working directory.
            extends = str(parent.resolve())
        quoted = json.dumps(extends, ensure_ascii=False)
        template = (
            f"# Describe this profile here.\nextends = {quoted}\n\n"
            "# See docs/reference/settings.md for all settings. For example:\n"
            "# [worker]\n# slots = 4\n"
        )
        with atomic_write(path, exclusive=True) as file:
            file.write(template.encode())
    except FileExistsError:
        raise UserError(f"{path} already exists; choose another name") from None
    except OSError as error:
        raise UserError(f"Cannot write {path}: {error.strerror}", exit_code=1) from error
    if as_json:
        print_json({"path": str(path), "extends": extends})
    else:
        print(f"Start a node with it: ringrift node --profile {shlex.quote(str(path))}")
