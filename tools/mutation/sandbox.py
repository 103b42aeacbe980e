"""Confine a command with bubblewrap, because a mutant may delete or signal the wrong target."""

import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from typing import Final

from tools.mutation.scope import OUTPUT, ROOT

SCRATCH_BYTES: Final = 64 << 30
"""Nodes refuse work on a small disk. Only the files that exist use memory."""


def run_confined(command: Sequence[str]) -> int:
    """Run a command in a copy of the checkout, and return its exit code.

    It can write only to the copy, `OUTPUT` and a private /tmp, and sees no other processes and no
    network. The copy is mounted at the checkout's path, which the editable installation imports.
    """
    if shutil.which("bwrap") is None:
        sys.exit("Mutation testing needs Linux and bubblewrap: `apt install bubblewrap`.")
    OUTPUT.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as copy:
        for name in ("benchmarks", "deploy", "docs", "profiles", "ringrift", "tests", "tools"):
            shutil.copytree(ROOT / name, f"{copy}/{name}")
        for path in ROOT.iterdir():
            if path.is_file():
                shutil.copy2(path, copy)
        options = [
            ("--unshare-all", "--die-with-parent", "--new-session", "--cap-drop", "ALL"),
            ("--ro-bind", "/", "/", "--dev", "/dev", "--proc", "/proc", "--tmpfs", "/run"),
            ("--size", SCRATCH_BYTES, "--tmpfs", "/tmp", "--dir", "/tmp/home"),
            ("--bind", copy, ROOT, "--chdir", ROOT),
            ("--ro-bind", sys.prefix, sys.prefix),
            ("--bind", OUTPUT, OUTPUT),
            ("--clearenv", "--setenv", "PATH", f"{sys.prefix}/bin:/usr/bin:/bin"),
            ("--setenv", "HOME", "/tmp/home"),
            ("--setenv", "XDG_CACHE_HOME", OUTPUT / "cache"),
        ]
        arguments = [str(argument) for group in options for argument in group]
        return subprocess.run(["bwrap", *arguments, *command], check=False).returncode
