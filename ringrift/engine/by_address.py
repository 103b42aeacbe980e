"""Hands kernels a NamedTuple of arrays as one address.

numba hands over a tuple as all that it is made of, hundreds of numbers for the tables of a board or
the trees of a search, again at every call of a kernel by another. Here the arrays are described
once, where Python calls a kernel, and kernels tell each other where that is: a search walks its
tree more than twice as fast, and there is less to compile.

A kernel must not return such an array to Python: nothing would keep its memory. Those that say they
do are refused.
"""

import zlib
from collections.abc import Callable
from typing import Any, cast

import llvmlite.ir
import numba.core.cgutils
import numba.core.types
import numba.core.typing.templates
import numba.extending

# None of them has types.
ir, cgutils = cast(Any, llvmlite.ir), cast(Any, numba.core.cgutils)
types, templates = cast(Any, numba.core.types), cast(Any, numba.core.typing.templates)
extending = cast(Any, numba.extending)

_ADDRESS = ir.IntType(8).as_pointer()
_KEPT_ALIVE_BY = 2
"""So many members of numba's arrays say who owns their memory: here Python does, for the call."""


class _Described(types.Type):
    """What numba knows of a NamedTuple whose fields are arrays, numbers and others of its kind."""

    def __init__(self, kind: type, fields: tuple[Any, ...]) -> None:
        self.kind, self.fields = kind, fields
        name = f"{kind.__module__}.{kind.__qualname__}{fields}"
        super().__init__(name)  # pyright: ignore[reportUnknownMemberType]

    @property
    def key(self) -> tuple[type, tuple[Any, ...]]:
        return self.kind, self.fields

    @property
    def mangling_args(self) -> tuple[str, tuple[()]]:
        """What a kernel's name says of it: enough to tell two apart."""
        return f"{self.kind.__name__}{zlib.crc32(self.name.encode()):08x}", ()

    @property
    def names(self) -> tuple[str, ...]:
        return cast(Any, self.kind)._fields

    def layout(self, context: Any) -> Any:
        """How its description lies in memory."""
        return ir.LiteralStructType([context.get_value_type(field) for field in self.fields])


class _Address(extending.models.PrimitiveModel):
    def __init__(self, manager: Any, described: _Described) -> None:
        super().__init__(  # pyright: ignore[reportUnknownMemberType]
            manager, described, _ADDRESS
        )


class _Fields(templates.AttributeTemplate):
    key = _Described

    def generic_resolve(self, described: _Described, name: str) -> Any:
        return dict(zip(described.names, described.fields, strict=True)).get(name)


def _read(build: Any, kind: Any, at: Any, *path: int) -> Any:
    """Read what never changes while a kernel runs, and let the compiler know that it does not."""
    if isinstance(kind, ir.ArrayType):
        whole = ir.Constant(kind, ir.Undefined)
        for i in range(kind.count):
            part = _read(build, kind.element, at, *path, i)
            whole = build.insert_value(whole, part, i)
        return whole
    value = build.load(cgutils.gep_inbounds(build, at, 0, *path))
    value.set_metadata("invariant.load", build.module.add_metadata([]))
    return value


def _get(context: Any, build: Any, described: _Described, address: Any, name: str) -> Any:
    """Read one field of a description."""
    i = described.names.index(name)
    at = build.bitcast(address, described.layout(context).as_pointer())
    kind = context.get_value_type(described.fields[i])
    if not isinstance(described.fields[i], types.Array):
        return _read(build, kind, at, i)
    array = ir.Constant(kind, None)
    for member, part in enumerate(kind.elements):
        if member >= _KEPT_ALIVE_BY:
            array = build.insert_value(array, _read(build, part, at, i, member), member)
    return array


def _write_array(c: Any, array: Any, at: Any) -> None:
    kind = ir.FunctionType(ir.IntType(32), [c.pyapi.pyobj, _ADDRESS])
    describe = cgutils.get_or_insert_function(c.builder.module, kind, "numba_adapt_ndarray")
    c.builder.call(describe, [array, at])


def _write_integer(c: Any, number: Any, at: Any) -> None:
    value = c.pyapi.long_as_longlong(number)
    c.builder.store(value, c.builder.bitcast(at, value.type.as_pointer()))


def _write_float(c: Any, number: Any, at: Any) -> None:
    value = c.pyapi.float_as_double(number)
    c.builder.store(value, c.builder.bitcast(at, value.type.as_pointer()))


def _writer(field: Any) -> Callable[[Any, Any, Any], None] | None:
    """What writes a field of this type to an address; None if numba does that best."""
    if isinstance(field, types.Array):
        return _write_array
    return {types.int64: _write_integer, types.float64: _write_float}.get(field)


def _describe(described: _Described, given: Any, c: Any) -> Any:
    """Write the description of a NamedTuple, where Python calls a kernel.

    A loop over the fields of each type is a tenth of the code that one after the other would be.
    """
    build, layout, count = c.builder, described.layout(c.context), ir.IntType(64)
    room = cgutils.alloca_once(build, layout)
    start = build.bitcast(room, _ADDRESS)
    item = cgutils.get_or_insert_function(
        build.module, ir.FunctionType(c.pyapi.pyobj, [c.pyapi.pyobj, count]), "PyTuple_GetItem"
    )
    writers = [_writer(field) for field in described.fields]
    places = [ir.Constant(ir.IntType(32), i) for i in range(len(writers))]
    nowhere = ir.Constant(layout.as_pointer(), None)
    for write in dict.fromkeys(writers):
        fields = [i for i, each in enumerate(writers) if each is write]
        if write is None:
            for i in fields:
                native = c.unbox(described.fields[i], c.pyapi.tuple_getitem(given, i))
                build.store(native.value, cgutils.gep_inbounds(build, room, 0, i))
            continue
        rows = [
            ir.Constant.literal_array(
                [count(i), nowhere.gep([places[0], places[i]]).ptrtoint(count)]
            )
            for i in fields
        ]
        table = cgutils.global_constant(build, "fields", ir.Constant.literal_array(rows))
        with cgutils.for_range(build, count(len(fields))) as loop:
            row = build.load(cgutils.gep_inbounds(build, table, 0, loop.index))
            value = build.call(item, [given, build.extract_value(row, 0)])
            write(c, value, build.gep(start, [build.extract_value(row, 1)]))
    # An instruction that does nothing: the compiler, which is told that what lies at an address
    # never changes, must not see that this one was just written to.
    kept = ir.FunctionType(_ADDRESS, [_ADDRESS])
    address = build.asm(kept, "", "=r,0,~{memory}", [start], True)
    return extending.NativeValue(
        address, is_error=cgutils.is_not_null(build, c.pyapi.err_occurred())
    )


extending.register_model(_Described)(_Address)
extending.infer_getattr(_Fields)
extending.lower_getattr_generic(_Described)(_get)
extending.unbox(_Described)(_describe)

_known: set[type] = set()


def register_by_address(kind: object) -> bool:
    """Have kernels take NamedTuples of this type, and those within, by their address.

    Anything that is no such type is left alone; returns whether it is one.
    """
    if not (isinstance(kind, type) and hasattr(kind, "_fields")):
        return False
    if kind in _known:
        return True
    _known.add(kind)
    for field in kind.__annotations__.values():
        register_by_address(field)

    def typeof(value: tuple[Any, ...], purpose: Any) -> _Described:
        fields = tuple(extending.typeof_impl(part, purpose) for part in value)
        for field in fields:  # of all else nobody would count who uses it
            if not isinstance(field, (types.Array, types.Number, types.Boolean, _Described)):
                raise TypeError(
                    f"{kind.__qualname__} has a field that kernels cannot take: {field}"
                )
        return _Described(kind, fields)

    extending.typeof_impl.register(kind)(typeof)
    return True
