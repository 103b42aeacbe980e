"""Compiles the kernels: the only module that imports numba.

numba's own cache looks only at the file of the compiled function: when a callee in another file
changes, the caller's cached code is silently stale. Every cache folder is therefore named after a
digest of all the sources that a kernel can call, the engine's and those beside the kernel itself,
and of what compiled them. Where the sources lie does not matter, nor which processor of its level
(x86-64-v2 to v4) this is: checkouts and machines with one home share what was compiled.
"""

import hashlib
import os
import sys
from collections.abc import Callable, Collection
from functools import cache
from pathlib import Path
from typing import Any, ParamSpec, TypeVar, cast, get_origin

import llvmlite.binding as llvm
import numba  # noqa: TID251
import numpy as np
from numba.core import caching  # noqa: TID251
from numba.core import config as numba_config  # noqa: TID251
from numpy.typing import NDArray

from ringrift.engine.by_address import register_by_address
from ringrift.engine.caches import CacheError, can_write, kernel_directories
from ringrift.engine.kernel_cache import KernelFiles

ENGINE_FOLDER = Path(__file__).parent

COMPILED_FOLDER = ENGINE_FOLDER.parent / "compiled"
"""What a wheel brings of the cache, under the same names; a checkout has none."""

# Plain Python that no kernel imports: editing it must not throw compiled kernels away.
NOT_COMPILED = frozenset(
    {"bench.py", "caches.py", "game.py", "kernel_cache.py", "notation.py", "terminal", "verify.py"}
)

# Row slots are int16, and int() keeps them so in compiled code: every kernel called with one would
# be compiled a second time. In plain Python it keeps arithmetic on them from overflowing.
int64 = cast(Callable[[Any], int], np.int64)

P = ParamSpec("P")
R = TypeVar("R")

# Never exported: a child would take our choice for a user's, and compile everything into it again.
_CHOSEN_BY_USER = os.environ.get("NUMBA_CACHE_DIR")


def cache_root() -> Path:
    """Return the directory that compiled kernels are written to.

    Raises:
        CacheError: No writable directory is available.
    """
    return cache_roots()[0]


def cache_roots() -> tuple[Path, ...]:
    """Return the directories that kernels are loaded from. Only the first is written to."""
    if not _CHOSEN_BY_USER:
        return (*kernel_directories(), COMPILED_FOLDER)
    if not can_write(Path(_CHOSEN_BY_USER).absolute()):
        raise CacheError(
            f"NUMBA_CACHE_DIR is {_CHOSEN_BY_USER}, where this user cannot write; choose another"
        )
    return Path(_CHOSEN_BY_USER), COMPILED_FOLDER


_LEVELS = {
    "x86-64-v4": "avx512f avx512bw avx512cd avx512dq avx512vl",
    "x86-64-v3": "avx2 bmi bmi2 f16c fma lzcnt movbe",
    "x86-64-v2": "cx16 popcnt sahf sse4.2 ssse3",
}
"""What a processor must be able to do, besides all that stands below it."""


def detect_x86_level(features: Collection[str]) -> str | None:
    """The highest level of x86-64 that a processor with these features has; None for others."""
    reached = None
    for level in reversed(_LEVELS):
        if not set(_LEVELS[level].split()) <= set(features):
            break
        reached = level
    return reached


def _processor() -> str:
    """Have numba compile for a level, where there is one and the user did not choose otherwise."""
    config = cast(Any, numba_config)
    if config.CPU_NAME is None:
        able = [name for name, has in cast(Any, llvm).get_host_cpu_features().items() if has]
        level = detect_x86_level(able)
        if level is None:
            return str(cast(Any, llvm).get_host_cpu_name())
        config.CPU_NAME, config.CPU_FEATURES = level, ""
    return f"{config.CPU_NAME}{config.CPU_FEATURES}"


COMPILER = f"python {sys.version_info[:2]} numba {numba.__version__} {_processor()}"
"""What compiles kernels, and for which processors: its code is of no use to any other."""


@cache
def sources_digest(*folders: Path) -> str:
    """SHA-256 over names and bytes of the Python sources in `folders`, as 64 hex digits."""
    digest = hashlib.sha256()
    for folder in folders:
        for path in sorted(folder.rglob("*.py")):
            inside = path.relative_to(folder)
            if folder == ENGINE_FOLDER and inside.parts[0] in NOT_COMPILED:
                continue
            digest.update(inside.as_posix().encode() + b"\0")
            digest.update(path.read_bytes() + b"\0")
    return digest.hexdigest()


def _folder_of(source: Path = ENGINE_FOLDER) -> str:
    """The folder's name for kernels of the modules in `source`."""
    beside = () if source.is_relative_to(ENGINE_FOLDER) else (source,)
    digest = hashlib.sha256(f"{COMPILER} {sources_digest(ENGINE_FOLDER, *beside)}".encode())
    return digest.hexdigest()


def has_cached_kernels() -> bool:
    """Whether kernels of these sources were compiled before."""
    return any(os.access(root / _folder_of(), os.R_OK) for root in cache_roots())


class _BySources(cast(Any, caching)._CacheLocator):
    """Tells numba where the machine code of a kernel lies; the folder's name says if it is new."""

    def __init__(self, folder: Path, line: int) -> None:
        self._folder, self._line = folder, line

    @classmethod
    def from_function(cls, function: Any, source: str) -> "_BySources":
        beside = Path(source).parent
        folder = cache_root() / _folder_of(beside) / beside.name
        return cls(folder, function.__code__.co_firstlineno)

    def get_cache_path(self) -> str:
        return str(self._folder)

    def ensure_cache_path(self) -> None:
        """Do nothing: `KernelFiles.save` creates the directory and handles errors."""

    def get_source_stamp(self) -> str:
        return ""

    def get_disambiguator(self) -> str:
        return str(self._line)


class _MachineCode(cast(Any, caching).CompileResultCacheImpl):
    _locator_classes = (_BySources,)


class _SharedCache(cast(Any, caching).FunctionCache):
    """A kernel's cached machine code, shared between processes and verified before loading."""

    _impl_class = _MachineCode

    def __init__(self, function: Any) -> None:
        super().__init__(function)  # pyright: ignore[reportUnknownMemberType]
        folder = Path(*Path(self.cache_path).parts[-2:])
        dumps, trace = cast(Any, caching).dumps, cast(Any, caching)._cache_log
        self._sources = [
            KernelFiles(root / folder, self._impl.filename_base, dumps, trace)
            for root in cache_roots()
        ]
        self._cache_file = self._sources[0]

    def _load_overload(self, sig: Any, target_context: Any) -> Any:
        key = self._index_key(sig, target_context.codegen())
        for source in self._sources:
            if (code := source.load(key)) is not None:
                return self._impl.rebuild(target_context, code)
        return None


def kernel(function: Callable[P, R]) -> Callable[P, R]:
    """Compile `function` on first call: machine code, without the GIL, cached on disk."""
    given = [register_by_address(kind) for kind in function.__annotations__.values()]
    if any(given) and get_origin(function.__annotations__.get("return")) is np.ndarray:
        raise TypeError(f"{function.__qualname__} returns an array that nothing may keep")
    compiled = cast(Any, numba).njit(nogil=True, no_cfunc_wrapper=True)(function)
    if compiled is not function:  # as it is where users turn numba off
        compiled._cache = _SharedCache(function)
    return cast(Callable[P, R], compiled)


@kernel
def copy(source: NDArray[Any], target: NDArray[Any]) -> None:
    """Write `source` over `target`, which is as long.

    `target[:] = source` says the same, but numba needs six seconds of each process that compiles it
    for a message about lengths that differ.
    """
    for i in range(target.shape[0]):
        target[i] = source[i]
