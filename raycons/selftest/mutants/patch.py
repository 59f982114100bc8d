"""Changes functions of the shipped code, and restores them.

Most mutants are a small edit of one function's source text. The edited text is compiled, and the
new code replaces that of the existing function object. So the bug also runs where the function is
referenced, as in a table of handlers or a bound method. An edit whose text is not in the function
is an error: a mutant that changes nothing would look like one that the simulator misses.
"""

import ast
import inspect
import textwrap
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from types import CodeType, FunctionType
from typing import Any


class StaleEdit(Exception):
    """The shipped function no longer contains the text that an edit replaces."""


class Patch(ExitStack):
    """Changes of the shipped code, which the end of the `with` block undoes."""

    def __init__(self) -> None:
        super().__init__()
        self._texts: dict[FunctionType, str] = {}  # of the edited functions

    def attribute(self, owner: Any, name: str, value: Any) -> None:
        """Set `owner.name`."""
        self.callback(setattr, owner, name, getattr(owner, name))
        setattr(owner, name, value)

    def edit(self, function: Callable[..., Any], old: str, new: str) -> None:
        """Replace every `old` by `new` in the source of `function`, and compile it again.

        `new` can use only names that the function can see. Several edits of one function add up.
        Raises StaleEdit if the source lacks `old`.
        """
        assert isinstance(function, FunctionType)
        text = self._texts.get(function) or textwrap.dedent(inspect.getsource(function))
        if old not in text:
            raise StaleEdit(
                f"{function.__module__}.{function.__qualname__} no longer contains {old!r}; "
                "update the mutant's edit"
            )
        if function not in self._texts:
            self.callback(setattr, function, "__code__", function.__code__)
        self._texts[function] = text.replace(old, new)
        setattr(function, "__code__", _compile(function, self._texts[function]))  # noqa: B010


def _compile(function: FunctionType, text: str) -> CodeType:
    """Compile `text` to code that can replace that of `function`, with the same free variables."""
    names = function.__code__.co_freevars  # `__class__`, if the method uses `super()`
    tree = ast.parse(f"def around({', '.join(names)}):\n{textwrap.indent(text, '    ')}")
    ast.increment_lineno(tree, function.__code__.co_firstlineno - 2)
    module = compile(tree, function.__code__.co_filename, "exec", dont_inherit=True)
    return next(code for code in _inner_code(module) if code.co_name == function.__name__)


def _inner_code(code: CodeType) -> Iterator[CodeType]:
    """A function with type parameters lies in a scope of its own."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _inner_code(constant)
