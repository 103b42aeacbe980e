"""Check that the packages of an optional extra are installed."""

import shlex
import sys
from importlib.metadata import requires
from importlib.util import find_spec

from ringrift.base.errors import UserError


def require_extra(extra: str, *modules: str) -> None:
    """Raise `UserError`, with the command that installs `extra`, if a module is missing."""
    missing = [module for module in modules if find_spec(module) is None]
    if not missing:
        return
    # Naming the packages works for every installation, whereas `ringrift[extra]` needs its source.
    requirements = (line.partition(";") for line in requires("ringrift") or ())
    packages = [name.strip() for name, _, marker in requirements if extra in marker]
    command = shlex.join([sys.executable, "-m", "pip", "install", *(packages or missing)])
    raise UserError(f"This needs the optional package {missing[0]}. Install it with `{command}`")
