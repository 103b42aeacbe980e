"""`ringrift fleet watch`: keep the hosts running, and upgrade and scale them.

ringrift fleet watch
ringrift fleet watch --follow git+https://git.example.org/ringrift.git@main --pool pool.toml
ringrift fleet watch --install
ringrift fleet watch --uninstall
"""

import datetime as dt
import sys
from dataclasses import replace
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.base.paths import absolute_path
from ringrift.base.signals import handle_interrupts
from ringrift.cli.fleet.hosts import (
    DEFAULT_INVENTORY,
    RUNTIME,
    FollowInterval,
    InventoryFile,
    parse_interval,
)
from ringrift.cli.fleet.providers import IgnoredInstances
from ringrift.cli.shared.options import flag
from ringrift.cli.shared.output import print_note, warn
from ringrift.cli.shared.target import LOCAL_NODE, Target
from ringrift.deploy.inventory_file import load_inventory
from ringrift.deploy.release import GitSource
from ringrift.ops.watch import Watcher, WatchSettings, retire_watcher
from ringrift.ops.watch_service import install_watch, uninstall_watch
from ringrift.settings.profile import absolute_profile
from ringrift.wire.text import printable


def watch(
    inventory: InventoryFile = DEFAULT_INVENTORY,
    *,
    follow: Annotated[
        str | None, Parameter(help="Git URL with an optional @BRANCH. Upgrade when it moves.")
    ] = None,
    interval: FollowInterval = None,
    pool: Annotated[
        tuple[Path, ...],
        Parameter(negative="", help="Pool file to keep at its target size. May be repeated."),
    ] = (),
    ignore: IgnoredInstances = (),
    install: Annotated[bool, flag("Run with these options as a service of this machine.")] = False,
    env_file: Annotated[
        Path | None,
        Parameter(help="With --install, a file of NAME=VALUE lines, such as provider keys."),
    ] = None,
    uninstall: Annotated[
        bool, flag("Remove the service, and stop the cluster from expecting a watcher.")
    ] = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Restart hung and dead hosts, follow a branch, scale pools and check providers.

    Runs until it is stopped. Its problems, and its absence, appear in `ringrift health`, and its
    actions in `ringrift audit`. Providers are checked if their keys are set, as in `ringrift fleet
    providers`. Pools and providers need a local node or operator credentials.
    """
    if install and uninstall:
        raise UserError("Pass either --install or --uninstall")
    if env_file is not None and not install:
        raise UserError("--env-file needs --install. Otherwise, set the variables in your shell")
    if uninstall:
        _uninstall(inventory)
        return
    interval_s = parse_interval(interval, follows=follow is not None)
    branch = None if follow is None else GitSource.parse(follow)
    if follow is not None and branch is None:
        raise UserError("--follow needs a git URL, such as git+https://HOST/PATH@main")
    settings = WatchSettings(inventory, branch, interval_s, pool, ignore)
    watcher = Watcher(settings, target.create_connection, replace(RUNTIME, log=_log))
    if install:
        _install(settings, target, env_file)
        return
    with handle_interrupts(sys.exit):
        watcher.run()


def _log(message: str) -> None:
    print_note(f"{dt.datetime.now():%Y-%m-%d %H:%M:%S}  {message}")


def _install(settings: WatchSettings, target: Target, env_file: Path | None) -> None:
    arguments = [f"--inventory={absolute_path(settings.inventory)}"]
    if (git := settings.branch) is not None:
        arguments += [f"--follow=git+{git.url}@{git.ref}", f"--interval={settings.interval_s:.0f}s"]
    arguments += [f"--pool={absolute_path(file)}" for file in settings.pools]
    arguments += [f"--ignore={pattern}" for pattern in settings.ignore]
    if target.profile is not None:
        arguments.append(f"--profile={absolute_profile(target.profile)}")
    if target.data is not None:
        arguments.append(f"--data={absolute_path(target.data)}")
    if target.url is not None:
        arguments.append(f"--url={target.url}")
    env_file = env_file and absolute_path(env_file)
    result, restart = install_watch(settings.inventory, arguments, env_file)
    print(printable(f"{result.service.name}: {', '.join(result.changes) or 'nothing changed'}."))
    print_note("The service has neither your SSH agent nor your shell's variables.")
    if result.restart_needed:
        warn(f"the service still runs with its previous options. To apply them, run {restart}")
    if (obstacle := result.service.obstacle) is not None:
        warn(f"{obstacle.cause}. Run {obstacle.fix}")


def _uninstall(inventory: Path) -> None:
    loaded = load_inventory(inventory, print_note)
    name = uninstall_watch(inventory)
    print("No service is installed here." if name is None else f"Removed the service {name}.")
    retire_watcher(loaded, RUNTIME)
    print("The cluster no longer expects `ringrift fleet watch`.")
