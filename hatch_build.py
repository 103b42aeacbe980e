"""Add the source commit, and optionally compiled kernels, to a distribution.

`make wheel` sets RINGRIFT_COMPILED to a directory of compiled kernels, so that the installed
package starts in seconds. That wheel is specific to the Python version and platform that built it.
On a CPU with a different feature level, kernels are compiled on first use, as with a plain wheel.
"""

import os
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class BuildHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._scratch = tempfile.TemporaryDirectory()
        if version == "editable":
            return
        self._include_commit(build_data)
        if self.target_name == "wheel":
            self._include_kernels(build_data)

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._scratch.cleanup()

    def _include_commit(self, build_data: dict[str, Any]) -> None:
        sys.path.insert(0, self.root)
        try:
            from ringrift.build import COMMIT_FILE, source_commit
        finally:
            sys.path.remove(self.root)
        package = Path(self.root, "ringrift")
        if (package / COMMIT_FILE).is_file():  # building from an sdist
            return
        commit = source_commit(package)
        if commit is None:
            self.app.display_warning("No git commit found; the build ID will end in +unknown.")
            return
        # A file left in the checkout would go stale with the next commit.
        recorded = Path(self._scratch.name, COMMIT_FILE)
        recorded.write_text(f"{commit}\n")
        build_data["force_include"][str(recorded)] = f"ringrift/{COMMIT_FILE}"

    def _include_kernels(self, build_data: dict[str, Any]) -> None:
        directory = os.environ.get("RINGRIFT_COMPILED")
        if not directory:
            return
        python = f"cp{sys.version_info[0]}{sys.version_info[1]}"
        platform = sysconfig.get_platform().replace("-", "_").replace(".", "_")
        build_data["pure_python"] = False
        build_data["tag"] = f"{python}-{python}-{platform}"
        build_data["force_include"][directory] = "ringrift/compiled"
