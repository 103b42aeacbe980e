"""Get the wheel to install from a file, a source tree or a git repository."""

import hashlib
import importlib.util
import io
import os
import re
import shutil
import sys
import tempfile
import zipfile
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from email.parser import HeaderParser
from pathlib import Path
from typing import Final

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.subprocesses import RunError, RunTimeoutError, run_command
from ringrift.build import COMMIT_FILE
from ringrift.deploy.agent.builds import find_torch_version
from ringrift.deploy.agent.releases import CONSTRAINTS, FORMATS, parse_format
from ringrift.deploy.fleet import FleetError, RefusedRequestError

MAX_WHEEL_BYTES: Final = 256 * MIB
MAX_UNPACKED_BYTES: Final = 1024 * MIB
COMMAND_TIMEOUT_S: Final = 900
GIT_PREFIXES: Final = ("git+", "https://", "http://", "ssh://", "git://", "file://", "git@")
RELEASE_NAME: Final = re.compile(r"[0-9][\w.]*\+[\w.+]+-[0-9a-f]{6}")

_WHEEL_METADATA = re.compile(r"ringrift-([0-9][A-Za-z0-9.+]*)\.dist-info/WHEEL")
_TAG = re.compile(r"^Tag: (\w+-\w+-[\w.]+)", re.MULTILINE | re.ASCII)
_CREDENTIALS = re.compile(r"(?<=://)[^/@\s]*@")


@dataclass(frozen=True, slots=True)
class Release:
    """A valid wheel.

    Attributes:
        name: The build ID and the wheel's hash, which distinguishes builds of a modified checkout.
        build: The build ID that its nodes report.
        filename: The wheel's standard file name.
        content: The wheel.
        python: A specifier of the Python versions that it needs, or None if it has none.
        newest_format: The newest state format that it supports, or None if unknown.
        min_working_format: The oldest state format in which it runs jobs.
        torch: The PyTorch version that it pins, or None if unknown.
    """

    name: str
    build: str
    filename: str
    content: bytes
    python: str | None
    newest_format: int | None
    min_working_format: int
    torch: str | None = None


@dataclass(frozen=True, slots=True)
class GitSource:
    """A git repository and a branch, tag or commit in it."""

    url: str
    ref: str

    @staticmethod
    def parse(text: str) -> GitSource | None:
        """Parse `[git+]URL[@REF]`, or return None if `text` is not a git URL.

        Raises:
            RefusedRequestError: The URL contains credentials or is malformed.
        """
        if not text.startswith(GIT_PREFIXES) or text.endswith(".whl"):
            return None
        match = re.fullmatch(
            r"(\w+://[^/]*/[^@]+|\w[\w.-]*@[^:/]+:[^@]+)(?:@(\w\S*))?", text.removeprefix("git+")
        )
        if match is None:
            raise RefusedRequestError(
                "Invalid git URL: expected git+https://HOST/PATH or git@HOST:PATH, optionally "
                "followed by @BRANCH, @TAG or @COMMIT"
            )
        if match[1].startswith("http") and _CREDENTIALS.search(match[1]):
            raise RefusedRequestError(
                "The git URL contains credentials, which other users can see in the process list. "
                "Remove them and use a git credential helper or SSH"
            )
        return GitSource(match[1], match[2] or "HEAD")

    def find_branch_head(self) -> str:
        """Return the commit that the branch points to now. Raises `FleetError`."""
        ref = self.ref if self.ref == "HEAD" else f"refs/heads/{self.ref}"
        output = _run("git ls-remote", ["git", "ls-remote", "--", self.url, ref])
        for line in output.splitlines():
            commit, _, name = line.partition("\t")
            if name == ref:
                return commit
        raise RefusedRequestError(f"{self.url} has no branch {self.ref}")

    def build_commit(self, ref: str) -> Release:
        """Clone the repository and build the wheel of a commit. Raises `FleetError`."""
        with tempfile.TemporaryDirectory(prefix="ringrift-source-") as directory:
            clone = ["git", "clone", "--quiet", "--no-checkout", "--filter=blob:none"]
            _run("git clone", [*clone, "--", self.url, directory])
            _run("git checkout", ["git", "-C", directory, "checkout", "--quiet", ref, "--"])
            return build_release(Path(directory))


def load_release(source: str) -> Release:
    """Read or build the release that `source` names. Raises `FleetError`."""
    if git := GitSource.parse(source):
        return git.build_commit(git.ref)
    path = Path(source)
    if source and os.access(path / "pyproject.toml", os.F_OK):
        return build_release(path)
    try:
        return read_release(read_bounded(path, MAX_WHEEL_BYTES), source)
    except OSError as error:
        raise RefusedRequestError(
            f"Cannot read {source!r}: {error.strerror}. Expected a wheel file, a checkout, a git "
            "URL or a release from `ringrift fleet status`"
        ) from None


def build_release(checkout: Path) -> Release:
    """Build the wheel of a source tree with pip or uv. Raises `FleetError`."""
    with tempfile.TemporaryDirectory(prefix="ringrift-wheel-") as directory:
        if importlib.util.find_spec("pip") is not None:
            command = [sys.executable, "-P", "-m", "pip", "wheel", "--quiet", "--no-deps", "-w"]
        elif shutil.which("uv"):
            command = ["uv", "build", "--quiet", "--wheel", "--out-dir"]
        else:
            raise RefusedRequestError("Building a wheel needs pip or uv. Install one of them")
        _run("Building the wheel", [*command, directory, str(checkout.absolute())])
        (wheel,) = Path(directory).glob("*.whl")
        return read_release(wheel.read_bytes(), wheel.name)


def read_release(content: bytes, label: str) -> Release:
    """Identify a wheel by its content, so that a renamed download works too.

    Raises:
        RefusedRequestError: It is damaged, not a ringrift wheel, or too old to run as a service.
    """
    try:
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            size = sum(member.file_size for member in archive.infolist())
            if size > MAX_UNPACKED_BYTES or archive.testzip() is not None:
                raise zipfile.BadZipFile
            return _describe_wheel(archive, content, label)
    except zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError, RuntimeError:
        raise RefusedRequestError(
            f"{label} is not a wheel, or is damaged. Build one with `pip wheel --no-deps .`"
        ) from None


def _describe_wheel(archive: zipfile.ZipFile, content: bytes, label: str) -> Release:
    names = archive.namelist()

    def read(name: str) -> str:
        return archive.read(name).decode(errors="replace") if name in names else ""

    metadata = next(filter(None, map(_WHEEL_METADATA.fullmatch, names)), None)
    tag = None if metadata is None else _TAG.search(read(metadata[0]))
    if metadata is None or tag is None:
        raise RefusedRequestError(
            f"{label} is not a ringrift wheel. Build one with `pip wheel --no-deps .`"
        )
    if "ringrift/cli/service.py" not in names:
        raise RefusedRequestError(
            f"{label} is too old to run as a service. To downgrade to it, follow the manual steps "
            "in docs/guides/upgrade.md"
        )
    commit = re.fullmatch(r"[0-9a-z.]{1,50}", read(f"ringrift/{COMMIT_FILE}").strip())
    build = f"{metadata[1]}+{commit[0] if commit else 'unknown'}"
    formats = "".join(map(read, FORMATS))
    return Release(
        name=f"{build}-{hashlib.sha256(content).hexdigest()[:6]}",
        build=build,
        filename=f"ringrift-{metadata[1]}-{tag[1]}.whl",
        content=content,
        python=_find_python_specifier(tag[1], read(metadata[0].replace("/WHEEL", "/METADATA"))),
        newest_format=parse_format(formats, "NEWEST"),
        min_working_format=parse_format(formats, "MIN_WORKING_FORMAT") or 1,
        torch=find_torch_version(read(CONSTRAINTS)),
    )


def _find_python_specifier(tag: str, metadata: str) -> str | None:
    if compiled := re.match(r"cp3(\d+)-", tag):
        return f"==3.{compiled[1]}.*"
    return HeaderParser().parsestr(metadata)["Requires-Python"]


def _run(description: str, command: Sequence[str]) -> str:
    try:
        result = run_command(command, timeout_s=COMMAND_TIMEOUT_S)
    except RunTimeoutError:
        raise FleetError(f"{description} timed out after {COMMAND_TIMEOUT_S} s") from None
    except RunError as error:
        raise FleetError(str(error)) from None
    if result.returncode != 0:
        reason = "\n".join(result.stderr.strip().splitlines()[-8:])
        raise FleetError(f"{description} failed: {_CREDENTIALS.sub('', reason)}")
    return result.stdout
