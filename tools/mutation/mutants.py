"""Generate mutants with mutmut's operators, and sample them by seed.

mutmut's own runner cannot sample, and selects tests by function, which takes minutes for a state
transition. So only its operators are used.
"""

import hashlib
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

import libcst as cst
import msgspec
from libcst.metadata import MetadataWrapper, PositionProvider
from mutmut.mutation.mutators import OPERATORS_TYPE, mutation_operators

# Tests do not assert on wording, and the type checker rejects most calls that lose an argument.
EXCLUDED_OPERATORS: Final = ("string.wrap", "string.lower", "string.upper", "argument.removal")


def _remove_guard(node: cst.CSTNode) -> Iterator[cst.CSTNode]:
    """Skip an `if` block, or disable a comprehension's filter. mutmut can only invert them."""
    yield node.with_changes(test=cst.Name(str(isinstance(node, cst.CompIf))))


OPERATORS: Final[OPERATORS_TYPE] = [
    *(operator for operator in mutation_operators if operator[1] not in EXCLUDED_OPERATORS),
    (cst.If, "guard", _remove_guard),
    (cst.CompIf, "guard", _remove_guard),
]


class Mutant(msgspec.Struct, frozen=True):
    """A replacement for lines `first_line` to `last_line` (from 1, inclusive) of a function."""

    id: str
    """Stays the same when other statements are edited."""
    path: str
    function: str
    operator: str
    first_line: int
    last_line: int
    replacement: str

    def apply(self, source: str) -> str:
        """Return the module's source with this mutation."""
        lines = source.splitlines(keepends=True)
        lines[self.first_line - 1 : self.last_line] = [self.replacement]
        return "".join(lines)


def generate_mutants(path: str, source: str) -> list[Mutant]:
    """Return every mutant of the function bodies in a module."""
    wrapper = MetadataWrapper(cst.parse_module(source), unsafe_skip_copy=True)
    positions = wrapper.resolve(PositionProvider)
    occurrences: Counter[str] = Counter()
    mutants: list[Mutant] = []
    for function, statement, node in _walk(wrapper.module):
        for operator, mutated in _mutate(node):
            span = positions[statement]
            changed = statement.deep_replace(node, mutated)
            replacement = _render(changed, span.start.column)
            key = f"{path} {function} {_render(statement, 0)} {replacement}"
            occurrences[key] += 1
            mutants.append(
                Mutant(
                    id=compute_digest(f"{key} {occurrences[key]}"),
                    path=path,
                    function=function,
                    operator=operator,
                    first_line=span.start.line,
                    last_line=span.end.line,
                    replacement=replacement,
                )
            )
    return mutants


def sample_mutants(mutants: Iterable[Mutant], seed: int, count: int) -> list[Mutant]:
    """Draw a uniform sample. A larger `count` extends the sample of the same seed."""
    return sorted(mutants, key=lambda mutant: compute_digest(f"{seed} {mutant.id}"))[:count]


def compute_digest(text: str) -> str:
    """Return a short hash."""
    return hashlib.sha256(text.encode()).hexdigest()[:10]


def _mutate(node: cst.CSTNode) -> Iterator[tuple[str, cst.CSTNode]]:
    for node_type, name, operator in OPERATORS:
        if isinstance(node, node_type):
            yield from ((name, mutated) for mutated in operator(node))


def _walk(
    node: cst.CSTNode, function: str = "", statement: cst.CSTNode | None = None
) -> Iterator[tuple[str, cst.CSTNode, cst.CSTNode]]:
    """Yield each node in a function body, after its outermost function's name and its statement."""
    if isinstance(node, cst.FunctionDef):
        yield from _walk(node.body, function or node.name.value)
    elif not isinstance(node, cst.Annotation | cst.BaseParenthesizableWhitespace):
        if function and statement is not None:
            yield function, statement, node
        for child in node.children:
            is_statement = isinstance(node, cst.IndentedBlock)
            yield from _walk(child, function, child if is_statement else statement)


def _render(statement: cst.CSTNode, column: int) -> str:
    block = cst.IndentedBlock(
        [cst.ensure_type(statement.with_changes(leading_lines=()), cst.BaseStatement)],
        indent=" " * column or None,
    )
    return cst.Module([]).code_for_node(block).removeprefix("\n")
