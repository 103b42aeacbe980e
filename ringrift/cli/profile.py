"""`ringrift profile`: what kinds of machines there are profiles for, and what they set."""

import json
import os
import sys
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import App, Parameter

from ringrift.cli.target import AsJson, Profile, fail, flag, print_json
from ringrift.wire.proxy import parse_proxy
from ringrift.wire.text import printable

app = App(name="profile")


@app.command(name="list")
def list_profiles(*, as_json: AsJson = False) -> None:
    """List the profiles that come with ringrift, and what each is for."""
    from ringrift.node.runtime.profile import list_builtin_profiles, read_profile_description

    found = {
        name: read_profile_description(path)
        for name, path in sorted(list_builtin_profiles().items())
    }
    if as_json:
        print_json(found)
        return
    width = max(map(len, found))
    print("\n".join(f"{name:<{width}}  {about}" for name, about in found.items()))


@app.command
def show(
    profile: Profile,
    /,
    *,
    origin: Annotated[bool, flag("Also where each value is set, or `default`.")] = False,
    as_json: AsJson = False,
) -> None:
    """Show every setting that a node with this profile has, variables included."""
    from ringrift.node.runtime.profile import load_settings, read_setting_origins
    from ringrift.node.runtime.settings import SECTIONS, SettingsError
    from ringrift.node.runtime.variables import setting_variables

    try:
        settings, given = load_settings(profile, os.environ), read_setting_origins(profile)
    except SettingsError as error:
        fail(str(error), 2)
    values = {
        f"{section}.{field}": value
        for section in SECTIONS
        for field, value in msgspec.to_builtins(getattr(settings, section)).items()
    }
    values["peers.proxy"] = str(parse_proxy(settings.peers.proxy) or "")  # Hides credentials.
    overrides = setting_variables(os.environ)
    origins = given | {".".join(field): f"variable {name}" for name, field in overrides.items()}
    _warn_about_variables()
    if as_json:
        print_json(
            {name: {"value": v, "origin": origins.get(name)} for name, v in values.items()}
            if origin
            else values
        )
        return
    width = max(map(len, values))
    for name, value in values.items():
        where = f"  ({origins.get(name, 'default')})" if origin else ""
        print(printable(f"{name:<{width}}  {msgspec.json.encode(value).decode()}{where}"))


@app.command
def check(profile: Profile, /) -> None:
    """Say whether a node can use a profile, and if not, what is wrong where."""
    from ringrift.node.runtime.conflicts import find_conflicts
    from ringrift.node.runtime.profile import load_settings
    from ringrift.node.runtime.settings import SettingsError

    try:
        settings = load_settings(profile, os.environ)
    except SettingsError as error:
        fail(str(error), 2)
    for conflict in find_conflicts(settings):
        fail(f"{profile}: {conflict}", 2)
    _warn_about_variables()
    print(f"{profile} can be used")


def _warn_about_variables() -> None:
    from ringrift.node.runtime.variables import variable_warnings

    for warning in variable_warnings(os.environ):
        print(f"Warning: {warning}", file=sys.stderr)


@app.command
def new(
    path: Annotated[Path, Parameter(help="The file to write, such as attic.toml.")],
    /,
    *,
    extends: Annotated[
        str, Parameter(help="The profile that it is to be like, but for what it sets.")
    ] = "cpu",
) -> None:
    """Write a profile of your own to begin with."""
    from ringrift.node.runtime.profile import is_path, profile_path
    from ringrift.node.runtime.settings import SettingsError

    if not is_path(str(path)):
        fail(f"{path}: give the file a name that ends in .toml", 2)
    try:
        older = profile_path(extends)
        if is_path(extends):  # a node may be started from elsewhere
            extends = str(older.resolve())
        named = json.dumps(extends, ensure_ascii=False)
        with path.open("x", encoding="utf-8") as file:
            file.write(
                f"# What this machine is for.\nextends = {named}\n\n"
                "# docs/settings.md has every field. For example:\n# [worker]\n# slots = 4\n"
            )
    except SettingsError as error:
        fail(str(error), 2)
    except FileExistsError:
        fail(f"{path} is there already; give another name", 2)
    except OSError as error:
        fail(f"{path} cannot be written: {error.strerror}", 1)
    print(f"Start a node with it: ringrift node --profile {path}")
