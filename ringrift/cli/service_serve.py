"""Check the `ringrift serve` command line that a service will run."""

import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ringrift.base.errors import UserError
from ringrift.cli.main import build_parser
from ringrift.cli.serve import check_host, read_token
from ringrift.cli.shared.target import Target
from ringrift.registry.references import parse_reference
from ringrift.settings.profile import absolute_profile


def check_serve_command(command: Sequence[str], *, has_env_file: bool) -> None:
    """Raise `UserError` if a service could not run `command`, which starts with `serve`."""
    if command[0] != "serve":
        raise UserError(
            f"Cannot run `{shlex.join(command)}` as a service: expected no command for a node, or "
            "one such as `-- serve builtin --port 8001`"
        )
    _, bound, _ = build_parser().parse_args(command)
    bound.apply_defaults()
    options: dict[str, Any] = bound.arguments
    if "models" not in options:  # The parser selected --help instead.
        raise UserError(f"`{shlex.join(command)}` does not start a server")
    token_file: Path | None = options["token_file"]
    target: Target = options["target"]
    references = map(parse_reference, options["models"])
    paths = [token_file, target.data, *(each.value for each in references if each.kind == "path")]
    if target.profile is not None and absolute_profile(target.profile) != target.profile:
        paths.append(target.profile)
    for path in paths:
        if path is not None and not Path(path).is_absolute():
            raise UserError(
                f"A service cannot resolve the relative path {path}. Pass {Path(path).absolute()}"
            )
    if token_file is not None and os.access(token_file, os.R_OK):  # `print` may run elsewhere.
        read_token(token_file)
    may_have_token = token_file is not None or has_env_file
    check_host(options["host"], may_expose=may_have_token or options["allow_unauthenticated"])
