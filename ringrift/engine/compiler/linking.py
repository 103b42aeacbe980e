"""Compile each kernel once, and link it to its callers as a C compiler would.

numba copies the code of every callee into each caller, and optimizes and emits all of it again, so
the rules would be compiled once for each level of the call graph above them. It also gives every
function a Python wrapper. Here a kernel that another kernel calls becomes a `Routine` without a
wrapper. A small routine is kept as bitcode for inlining. A large routine becomes an object file,
and its callers refer to it by name.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Any, cast

import llvmlite.binding
import numba.core.codegen
import numba.core.compiler
import numba.core.environment
import numba.core.registry
import numba.core.types
import numba.core.typing

# These modules have no type stubs.
llvm, codegen = cast(Any, llvmlite.binding), cast(Any, numba.core.codegen)
compiler, registry = cast(Any, numba.core.compiler), cast(Any, numba.core.registry)
environment, types = cast(Any, numba.core.environment), cast(Any, numba.core.types)
typing = cast(Any, numba.core.typing)

_MAX_INLINED_LINES = 300
"""Size limit of a routine that callers may inline, in lines of IR. LLVM inlines nothing larger."""

_loaded: set[bytes] = set()


@dataclass(frozen=True, slots=True)
class ObjectFile:
    """Machine code, and the numba environments through which it reaches Python objects."""

    code: bytes
    environments: tuple[Any, ...]


def load_objects(target: Any, objects: Iterable[ObjectFile]) -> None:
    """Load the object files that this process lacks into numba's code generator `target`."""
    missing = [each for each in objects if each.code not in _loaded]
    for each in missing:
        target._engine._ee.add_object_file(llvm.ObjectFileRef.from_data(each.code))
        _loaded.add(each.code)
    target._engine.finalize_object()
    for each in missing:
        _bind_environments(target, each.environments)


def _bind_environments(target: Any, environments: Iterable[Any]) -> None:
    for each in environments:
        target.set_env(each.env_name, each)


def _define_environments(environments: Collection[Any]) -> None:
    """Define and bind environment symbols, as numba expects a compiled callee to have done."""
    context = registry.cpu_target.target_context
    library = context.codegen().create_library("environments")
    module = library.create_ir_module("environments")
    for each in environments:
        context.declare_env_global(module, each.env_name)
    library.add_ir_module(module)
    library.finalize()
    _bind_environments(context.codegen(), environments)


@dataclass(frozen=True, slots=True, eq=False)
class Routine:
    """One specialization of a kernel, compiled for calls from other kernels.

    Attributes:
        signature: The argument and return types.
        descriptor: numba's description of the function, including its symbol name.
        bitcode: The optimized code, together with that of the small routines that it calls.
        environments: The numba environments that `bitcode` refers to.
        code: The machine code of a large routine, or None for a small routine.
        dependencies: The large routines that it calls, directly or indirectly.
    """

    signature: Any
    descriptor: Any
    bitcode: bytes
    environments: tuple[Any, ...]
    code: bytes | None
    dependencies: tuple[Routine, ...]

    # The remaining members let a plain numba function link a routine like any other library.

    _reload_init = ()

    def _ensure_finalized(self) -> None:
        """Do nothing: a routine is always complete."""

    def _get_module_for_linking(self) -> Any:
        module = llvm.parse_bitcode(self.bitcode)
        for routine in reversed(self.dependencies):  # the linker skips unreferenced functions
            module.link_in(llvm.parse_bitcode(routine.bitcode))
        _define_environments({e for each in (self, *self.dependencies) for e in each.environments})
        return module


class _KernelLibrary(codegen.JITCodeLibrary):
    """The code of one kernel, which refers to large routines instead of including them."""

    def __init__(self, target: Any, name: str) -> None:
        super().__init__(target, name)  # pyright: ignore[reportUnknownMemberType]
        self._small: dict[str, Routine] = {}
        self.dependencies: dict[str, Routine] = {}  # callees come before their callers

    @property
    def objects(self) -> list[ObjectFile]:
        """The object files that must be loaded before this library."""
        routines = self.dependencies.values()
        return [ObjectFile(each.code, each.environments) for each in routines if each.code]

    def add_linking_library(self, library: Any) -> None:
        if not isinstance(library, Routine):
            super().add_linking_library(library)  # pyright: ignore[reportUnknownMemberType]
            return
        for routine in (*library.dependencies, library):
            group = self._small if routine.code is None else self.dependencies
            group.setdefault(routine.descriptor.mangled_name, routine)

    def finalize(self) -> None:
        for routine in self._small.values():
            self._final_module.link_in(llvm.parse_bitcode(routine.bitcode))
        super().finalize()  # pyright: ignore[reportUnknownMemberType]

    def _optimize_functions(self, ll_module: Any) -> None:
        """Simplify new functions. numba would also build a pass pipeline for each declaration."""
        ll_module.data_layout = self._codegen._data_layout
        for function in ll_module.functions:
            if not function.is_declaration:
                passes, builder = self._codegen._function_pass_manager()
                passes.run(function, builder)

    def find_environments(self) -> tuple[Any, ...]:
        names = (variable.name for variable in self._final_module.global_variables)
        found = map(environment.lookup_environment, names)
        return tuple(each for each in found if each is not None and each.can_cache())


class _EntryLibrary(_KernelLibrary):
    """A kernel that Python calls."""

    def _finalize_final_module(self) -> None:
        load_objects(self._codegen, self.objects)
        super()._finalize_final_module()  # pyright: ignore[reportUnknownMemberType]
        _bind_environments(self._codegen, self.find_environments())


class _RoutineLibrary(_KernelLibrary):
    """A kernel that other kernels call. It is loaded only together with an entry point."""

    def _finalize_final_module(self) -> None:
        self._finalized = True

    def build_routine(self, signature: Any, descriptor: Any, inline: bool) -> Routine:
        bitcode = self._get_module_for_linking().as_bitcode()
        lines = str(self.get_function(descriptor.mangled_name)).count("\n")
        is_large = lines > _MAX_INLINED_LINES and not inline
        code = self._codegen._tm.emit_object(self._final_module) if is_large else None
        descriptor.typemap = None  # these are large, and cannot always be pickled
        descriptor.calltypes = None
        dependencies = tuple(self.dependencies.values())
        return Routine(signature, descriptor, bitcode, self.find_environments(), code, dependencies)


class _EntryCompiler(compiler.Compiler):
    def compile_extra(self, func: Any) -> Any:
        self.state.library = _EntryLibrary(self.state.targetctx.codegen(), func.__qualname__)
        self.state.library.enable_object_caching()
        return super().compile_extra(func)  # pyright: ignore


class Kernel(registry.CPUDispatcher):
    """A function that is compiled on first use, and that runs without the GIL.

    Args:
        function: The Python function.
        cache: A numba function cache that also has `load_routine` and `save_routine` methods.
        inline: Make every kernel that calls the function include its code, whatever its size.
    """

    def __init__(self, function: Any, cache: Any, *, inline: bool = False) -> None:
        options = {"nopython": True, "nogil": True, "no_cfunc_wrapper": True}
        super().__init__(function, {}, options, _EntryCompiler)  # pyright: ignore
        self._cache = cache
        self._inline = inline
        self.routines: dict[tuple[Any, ...], Routine] = {}

    def get_call_template(self, args: Any, kws: Any) -> tuple[Any, Any, Any, Any]:
        """Compile the routine that a caller needs, and return its typing template."""
        parameters, args = self.fold_argument_types(args, kws)
        # Each constant argument would otherwise get a specialization of its own.
        kinds: tuple[Any, ...] = tuple(types.unliteral(each) for each in args)
        if kinds not in self.routines:
            self._add_routine(kinds)
        name = self.py_func.__name__
        template = typing.make_concrete_template(name, name, [self.routines[kinds].signature])
        return template, parameters, args, {}

    def get_overload(self, sig: Any) -> Routine:
        """Return the key under which numba looks up the implementation of a call."""
        return self.routines[tuple(sig)]

    def _add_routine(self, kinds: tuple[Any, ...]) -> None:
        routine = self._cache.load_routine(kinds, self.targetctx.codegen())
        if routine is None:
            routine = self._compile_routine(kinds)
            self._cache.save_routine(kinds, self.targetctx.codegen(), routine)
        self.targetctx.insert_user_function(routine, routine.descriptor, [routine])
        self.routines[kinds] = routine

    def _compile_routine(self, kinds: tuple[Any, ...]) -> Routine:
        flags = compiler.Flags()
        self.targetdescr.options.parse_as_flags(flags, self.targetoptions)
        flags.no_cpython_wrapper = True
        flags.no_compile = True
        flags.forceinline = self._inline
        library = _RoutineLibrary(self.targetctx.codegen(), self.py_func.__qualname__)
        result = compiler.compile_extra(
            self.typingctx, self.targetctx, self.py_func, kinds, None, flags, {}, library
        )
        return library.build_routine(result.signature, result.fndesc, self._inline)
