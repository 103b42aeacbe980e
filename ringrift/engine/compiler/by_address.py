"""Pass a NamedTuple of arrays to numba kernels as a single pointer.

numba flattens a tuple argument into its scalar members on every call between kernels. For board
tables or search trees, that is hundreds of values. This extension builds one descriptor struct when
Python calls a kernel, and nested calls pass only its address. Tree traversal is more than twice as
fast as a result, and there is less code to compile. `pin` builds the descriptor in advance, for a
tuple that Python passes to kernels many times.

The arrays are borrowed, not reference-counted, so a kernel must not return one to Python.
`jit.kernel` rejects kernels whose annotations indicate that they might return a borrowed array.
"""

import zlib
from collections.abc import Callable
from typing import Any, NamedTuple, cast

import llvmlite.ir
import numba.core.cgutils
import numba.core.types
import numba.core.typing.templates
import numba.extending
import numpy as np

# These modules have no type stubs.
ir, cgutils = cast(Any, llvmlite.ir), cast(Any, numba.core.cgutils)
types, templates = cast(Any, numba.core.types), cast(Any, numba.core.typing.templates)
extending = cast(Any, numba.extending)

_ADDRESS = ir.IntType(8).as_pointer()
_OWNERSHIP_MEMBERS = 2
"""Number of leading ownership members in numba's array struct. Borrowed arrays leave them null."""


class _TupleRefType(types.Type):
    """The numba type of a NamedTuple of arrays, numbers and nested NamedTuples."""

    def __init__(self, kind: type, fields: tuple[Any, ...]) -> None:
        self.kind, self.fields = kind, fields
        name = f"{kind.__module__}.{kind.__qualname__}{fields}"
        super().__init__(name)  # pyright: ignore[reportUnknownMemberType]

    @property
    def key(self) -> tuple[type, tuple[Any, ...]]:
        return self.kind, self.fields

    @property
    def mangling_args(self) -> tuple[str, tuple[()]]:
        """A short identifier that distinguishes this type in mangled symbol names."""
        return f"{self.kind.__name__}{zlib.crc32(self.name.encode()):08x}", ()

    @property
    def names(self) -> tuple[str, ...]:
        return cast(Any, self.kind)._fields

    def layout(self, context: Any) -> Any:
        """Return the LLVM struct type of the descriptor."""
        return ir.LiteralStructType([context.get_value_type(field) for field in self.fields])


class _PointerModel(extending.models.PrimitiveModel):
    def __init__(self, manager: Any, tuple_type: _TupleRefType) -> None:
        super().__init__(  # pyright: ignore[reportUnknownMemberType]
            manager, tuple_type, _ADDRESS
        )


class _FieldResolver(templates.AttributeTemplate):
    key = _TupleRefType

    def generic_resolve(self, tuple_type: _TupleRefType, name: str) -> Any:
        return dict(zip(tuple_type.names, tuple_type.fields, strict=True)).get(name)


def _load_invariant(builder: Any, kind: Any, pointer: Any, *path: int) -> Any:
    """Emit a load of a value that LLVM may treat as constant while the kernel runs."""
    if isinstance(kind, ir.ArrayType):
        aggregate = ir.Constant(kind, ir.Undefined)
        for i in range(kind.count):
            part = _load_invariant(builder, kind.element, pointer, *path, i)
            aggregate = builder.insert_value(aggregate, part, i)
        return aggregate
    value = builder.load(cgutils.gep_inbounds(builder, pointer, 0, *path))
    value.set_metadata("invariant.load", builder.module.add_metadata([]))
    return value


def _load_field(
    context: Any, builder: Any, tuple_type: _TupleRefType, address: Any, name: str
) -> Any:
    """Emit a load of one descriptor field."""
    i = tuple_type.names.index(name)
    pointer = builder.bitcast(address, tuple_type.layout(context).as_pointer())
    kind = context.get_value_type(tuple_type.fields[i])
    if not isinstance(tuple_type.fields[i], types.Array):
        return _load_invariant(builder, kind, pointer, i)
    array = ir.Constant(kind, None)
    for member, part in enumerate(kind.elements):
        if member >= _OWNERSHIP_MEMBERS:
            array = builder.insert_value(
                array, _load_invariant(builder, part, pointer, i, member), member
            )
    return array


def _write_array(c: Any, array: Any, pointer: Any) -> None:
    kind = ir.FunctionType(ir.IntType(32), [c.pyapi.pyobj, _ADDRESS])
    describe = cgutils.get_or_insert_function(c.builder.module, kind, "numba_adapt_ndarray")
    c.builder.call(describe, [array, pointer])


def _write_integer(c: Any, number: Any, pointer: Any) -> None:
    value = c.pyapi.long_as_longlong(number)
    c.builder.store(value, c.builder.bitcast(pointer, value.type.as_pointer()))


def _write_float(c: Any, number: Any, pointer: Any) -> None:
    value = c.pyapi.float_as_double(number)
    c.builder.store(value, c.builder.bitcast(pointer, value.type.as_pointer()))


def _select_writer(field: Any) -> Callable[[Any, Any, Any], None] | None:
    """Return the function that stores this field type, or None to use numba's unboxing."""
    if isinstance(field, types.Array):
        return _write_array
    return {types.int64: _write_integer, types.float64: _write_float}.get(field)


def _build_descriptor(tuple_type: _TupleRefType, py_tuple: Any, c: Any) -> Any:
    """Emit code that builds a tuple's descriptor on the stack, and return its address.

    Looping over the fields of each type generates a tenth of the code that unrolling would.
    """
    builder, layout, count = c.builder, tuple_type.layout(c.context), ir.IntType(64)
    descriptor = cgutils.alloca_once(builder, layout)
    start = builder.bitcast(descriptor, _ADDRESS)
    item = cgutils.get_or_insert_function(
        builder.module, ir.FunctionType(c.pyapi.pyobj, [c.pyapi.pyobj, count]), "PyTuple_GetItem"
    )
    writers = [_select_writer(field) for field in tuple_type.fields]
    indices = [ir.Constant(ir.IntType(32), i) for i in range(len(writers))]
    null = ir.Constant(layout.as_pointer(), None)
    for write in dict.fromkeys(writers):
        fields = [i for i, each in enumerate(writers) if each is write]
        if write is None:
            for i in fields:
                native = c.unbox(tuple_type.fields[i], c.pyapi.tuple_getitem(py_tuple, i))
                builder.store(native.value, cgutils.gep_inbounds(builder, descriptor, 0, i))
            continue
        rows = [
            ir.Constant.literal_array(
                [count(i), null.gep([indices[0], indices[i]]).ptrtoint(count)]
            )
            for i in fields
        ]
        table = cgutils.global_constant(builder, "fields", ir.Constant.literal_array(rows))
        with cgutils.for_range(builder, count(len(fields))) as loop:
            row = builder.load(cgutils.gep_inbounds(builder, table, 0, loop.index))
            value = builder.call(item, [py_tuple, builder.extract_value(row, 0)])
            write(c, value, builder.gep(start, [builder.extract_value(row, 1)]))
    return start


def _unbox_tuple(tuple_type: _TupleRefType, py_object: Any, c: Any) -> Any:
    """Emit code that finds or builds the descriptor when Python calls a kernel."""
    builder, result = c.builder, cgutils.alloca_once(c.builder, _ADDRESS)
    check = cgutils.get_or_insert_function(
        builder.module, ir.FunctionType(ir.IntType(32), [c.pyapi.pyobj]), "PySequence_Check"
    )
    is_tuple = cgutils.is_not_null(builder, builder.call(check, [py_object]))
    with builder.if_else(is_tuple) as (plain, pinned):
        with plain:
            builder.store(_build_descriptor(tuple_type, py_object, c), result)
        with pinned:
            number = c.pyapi.object_getattr_string(py_object, "_address")
            _write_integer(c, number, result)
            c.pyapi.decref(number)
    # Optimization barrier: loads from the descriptor are marked invariant, so LLVM must not see
    # that this address was just written to.
    barrier_type = ir.FunctionType(_ADDRESS, [_ADDRESS])
    address = builder.asm(barrier_type, "", "=r,0,~{memory}", [builder.load(result)], True)
    return extending.NativeValue(
        address, is_error=cgutils.is_not_null(builder, c.pyapi.err_occurred())
    )


extending.register_model(_TupleRefType)(_PointerModel)
extending.infer_getattr(_FieldResolver)
extending.lower_getattr_generic(_TupleRefType)(_load_field)
extending.unbox(_TupleRefType)(_unbox_tuple)

_registered: set[type] = set()


def register_by_address(kind: object) -> bool:
    """Register a NamedTuple class, and those nested in it, to be passed by pointer.

    Returns:
        Whether `kind` is a NamedTuple class. Other types are ignored.
    """
    if not (isinstance(kind, type) and hasattr(kind, "_fields")):
        return False
    if kind in _registered:
        return True
    _registered.add(kind)
    for field in kind.__annotations__.values():
        register_by_address(field)

    def typeof(value: tuple[Any, ...], purpose: Any) -> _TupleRefType:
        fields = tuple(extending.typeof_impl(part, purpose) for part in value)
        for field in fields:  # other types would need reference counting
            if not isinstance(field, (types.Array, types.Number, types.Boolean, _TupleRefType)):
                raise TypeError(
                    f"{kind.__qualname__} has an unsupported field type for kernels: {field}"
                )
        return _TupleRefType(kind, fields)

    extending.typeof_impl.register(kind)(typeof)
    return True


class _Pinned:
    """A NamedTuple's fields, together with its numba type and its descriptor."""

    def __init__(self, value: Any) -> None:
        vars(self).update(value._asdict())
        self._value = value
        self._numba_type_ = numba.typeof(value)  # pyright: ignore[reportUnknownMemberType]
        self._nested: list[_Pinned] = []
        words = [word for field in value for word in self._describe(field)]
        self._descriptor = np.array(words, np.int64)
        self._address = self._descriptor.ctypes.data

    def _describe(self, field: Any) -> list[int]:
        """Return the 64-bit words that a field occupies in the descriptor."""
        if isinstance(field, np.ndarray):
            array = cast(Any, field)
            header = [0] * _OWNERSHIP_MEMBERS + [array.size, array.itemsize, array.ctypes.data]
            return [*header, *array.shape, *array.strides]
        if isinstance(field, tuple | _Pinned):
            self._nested.append(field if isinstance(field, _Pinned) else _Pinned(field))
            return [self._nested[-1]._address]
        number = np.array(field)
        if number.dtype.name not in ("int64", "float64"):
            raise TypeError(f"Cannot pin a {number.dtype} field: expected an int or a float.")
        return [int(number.view(np.int64))]

    def _replace(self, **changes: Any) -> _Pinned:
        return _Pinned(self._value._replace(**changes))

    def __reduce__(self) -> tuple[Any, ...]:
        return _Pinned, (self._value,)  # a copy of the descriptor would refer to the old arrays


def pin[Tuple: NamedTuple](value: Tuple) -> Tuple:
    """Return a stand-in for a NamedTuple that is cheap to pass to kernels.

    Passing a plain tuple costs about a microsecond for each of its arrays, in every call. The
    stand-in has the same fields and `_replace`, but no other tuple methods. Its arrays may be
    modified, but not reassigned or reshaped in place.
    """
    if isinstance(value, _Pinned):
        return value
    register_by_address(type(value))
    return cast(Tuple, _Pinned(value))
