"""A protocol with its assumptions and its promises."""

import ast
import inspect
import linecache
from bdb import BdbQuit
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from raycons.errors import BadArgument
from raycons.lab.checking.nodes.faults import Faults, check_switch
from raycons.lab.nodes.host import check_class, client_operations, is_node_class
from raycons.lab.nodes.inspection import refers_to
from raycons.lab.nodes.mistakes import user_error
from raycons.lab.nodes.node import Node
from raycons.lab.nodes.values import SCALARS
from raycons.runtime.serialization import type_hints

NodesFunction = Callable[[dict[str, Any]], object]
Predicates = NodesFunction | Iterable[NodesFunction] | None


class Predicate:
    """A function that was passed as `always` or `eventually`."""

    def __init__(self, argument: str, function: Any) -> None:
        try:
            with suppress(ValueError):  # a built-in function may have no signature
                type_hints.signature(function).bind("nodes")
        except TypeError:
            raise BadArgument(
                f"{argument}={function!r}: expected a function that takes the nodes by name, or a "
                "list of such functions"
            ) from None
        self.function, self.source = function, _source(function)
        self.label = f"{argument}={self.source}"

    def objection(self, nodes: dict[str, Any]) -> str:
        """Why it does not hold, or "".

        Raises NodeError if it fails other than by an assertion, or returns no truth value.
        """
        try:
            result = self.function(nodes)
            if result is not True:
                _check_truth_value(result)
            hint = " If it only asserts, end it with `return True`." if result is None else ""
            return "" if result else f"`{self.label}` returned {result!r}.{hint}"
        except BdbQuit:
            raise
        except Exception as cause:
            cause.__traceback__ = cause.__traceback__ and cause.__traceback__.tb_next
            error = user_error(f"`{self.label}` failed with {', '.join(nodes)} running", cause)
            if isinstance(cause, AssertionError):
                return str(error)
            raise error from cause


class Specification:
    """The arguments that `check` and `Scenario` share. Raises BadArgument."""

    decides_unseen = False  # whether only a run has revealed that the class calls `decide`

    def __init__(
        self,
        protocol: type[Node],
        faults: object = None,
        always: Predicates = None,
        eventually: Predicates = None,
        linearizable: object = True,
    ) -> None:
        if not is_node_class(protocol):
            raise BadArgument(f"expected a subclass of Node, not {protocol!r}")
        check_class(protocol)
        if not isinstance(faults, Faults | None):
            raise BadArgument(f"faults={faults!r}: expected Faults(...)")
        declared = getattr(protocol, "faults", None)  # which may be a user's own field
        if isinstance(declared, tuple) and any(isinstance(each, Faults) for each in declared):
            raise BadArgument("remove the comma after `faults = Faults(...)`")
        self._stated = faults or (declared if isinstance(declared, Faults) else None)
        self.protocol, self.faults = protocol, self._stated or Faults()
        self.always = _predicates("always", always)
        self.eventually = _predicates("eventually", eventually)
        self.predicates = [*self.always, *self.eventually]
        self.linearizable = check_switch("linearizable", linearizable)
        self.operations = client_operations(protocol)
        # A helper may decide only for other protocols, so its call counts once a run has made it.
        self.must_decide = not self.operations and (
            not self.predicates or refers_to(protocol, "decide", helpers=False)
        )

    def arguments(self) -> dict[str, Any]:
        """The keyword arguments of a `Scenario` with this specification."""
        return {
            "faults": self.faults,
            "always": [each.function for each in self.always],
            "eventually": [each.function for each in self.eventually],
            "linearizable": self.linearizable,
        }

    def source(self) -> list[str]:
        """Those arguments as Python code, without the defaults."""
        parts = [f"faults=raycons.lab.{self._stated!r}"] if self._stated else []
        for name, predicates in ("always", self.always), ("eventually", self.eventually):
            if code := ", ".join(each.source for each in predicates):
                parts.append(f"{name}={code}" if len(predicates) == 1 else f"{name}=[{code}]")
        return parts if self.linearizable else [*parts, "linearizable=False"]


def _check_truth_value(result: object) -> None:
    """Raise TypeError for a result that would count as true only because it exists."""
    if isinstance(result, str | bytes | BaseException):
        advice = "return False, or use `assert condition, message`"
    elif isinstance(result, Node) or hasattr(result, "__bool__"):
        return
    elif isinstance(result, Iterable):
        advice = "use all or any"
    else:
        advice = "did you forget to call it?" if callable(result) else "return True or False"
    raise TypeError(f"a {type(result).__name__} is no truth value; {advice}")


def _predicates(argument: str, given: object) -> list[Predicate]:
    if given is None:
        return []
    functions = given if isinstance(given, Iterable) and not isinstance(given, str) else [given]
    return [Predicate(argument, function) for function in functions]


def _source(function: Any) -> str:
    """A function's name, or the code of a lambda; "..." if neither is known."""
    name: str = getattr(function, "__qualname__", "...").rpartition("<locals>.")[2]
    if not name.endswith("<lambda>"):
        return name
    code = function.__code__
    try:
        tree = ast.parse("".join(linecache.getlines(code.co_filename, function.__globals__)))
    except SyntaxError:
        return "..."

    spans = set(code.co_positions())  # a line can have several lambdas
    for node in ast.walk(tree):
        if isinstance(node, ast.Lambda) and node.lineno == code.co_firstlineno:
            if not spans.isdisjoint(_spans(node.body)):
                return ast.unparse(_with_closure(node, function))
    return "..."


def _with_closure(node: ast.Lambda, function: Any) -> ast.Lambda:
    """Add the simple values that a lambda takes from enclosing functions, as default arguments."""
    for index, value in enumerate(function.__defaults__ or ()):
        if type(value) in SCALARS:
            node.args.defaults[index] = ast.Constant(value)
    for name, value in inspect.getclosurevars(function).nonlocals.items():
        if type(value) in SCALARS:
            node.args.args.append(ast.arg(name))
            node.args.defaults.append(ast.Constant(value))
    return node


def _spans(node: ast.AST) -> list[tuple[int | None, ...]]:
    """The positions of an expression and its parts, as in `co_positions`, without any lambdas."""
    if isinstance(node, ast.Lambda) or not isinstance(node, ast.expr):
        return []
    inner = (span for child in ast.iter_child_nodes(node) for span in _spans(child))
    return [(node.lineno, node.end_lineno, node.col_offset, node.end_col_offset), *inner]
