"""The global variables of the program's code in a member.

A variable that a call has changed is state, like a class attribute. Both belong to an *owner* with
a key, which is "module:" for globals. If a bundle has several namespaces of one name, the later
ones get a number, as in "module:#2".

A global function that assigns a `nonlocal` variable, such as a counter, is the owner
"module:name()". Other closures are not state, because they are mostly the caches of decorators.
"""

import builtins
import dis
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from types import CodeType, FunctionType, ModuleType
from typing import Any

from raycons.runtime.objects.determinism import sets
from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.user_code.program import may_be_missing

MAKE_FUNCTION, MAKE_MODULE = "_make_function", "dynamic_subimport"  # of cloudpickle
_GENERATED = "<attrs"  # the file name of code that has a copy of its module's variables


class Variables:
    """Learns of the owners while a bundle is being loaded.

    `is_deterministic`: whether the code follows the rules of format 10.
    """

    def __init__(self, *, is_deterministic: bool) -> None:
        self.namespaces: dict[str, dict[str, Any]] = {}
        self.closures: dict[str, _Nonlocals] = {}
        self._code: list[CodeType] = []
        self._is_deterministic = is_deterministic
        self._modules: dict[str, ModuleType] = {}  # of the present bundle, like the next
        self._seen: dict[int, tuple[Any, dict[str, Any]]] = {}  # by the `id` of pickled globals
        self._claimed: set[str] = set()

    def copy(self) -> Variables:
        """The same owners, to which others can be added."""
        made = Variables(is_deterministic=self._is_deterministic)
        made.namespaces, made.closures = {**self.namespaces}, {**self.closures}
        return made

    def find_closures(self) -> None:
        """Call this once a bundle has been loaded."""
        for key, namespace in self.namespaces.items():
            module, _, number = key.partition(":")
            for name, value in namespace.items():
                is_closure = type(value) is FunctionType and value.__closure__
                if is_closure and (cells := _Nonlocals(value)):
                    self.closures.setdefault(f"{module}:{name}(){number}", cells)

    def assigned_with(self, names: set[str]) -> set[str]:
        """The globals that a function assigns if it assigns one of these."""
        groups = (
            _assigned(code, "STORE_GLOBAL") for code in self._code if names & {*code.co_names}
        )
        return {name for group in groups if group & names for name in group}

    def loaders(self) -> dict[str, Callable[..., Any]]:
        """What replaces functions of cloudpickle for the next bundle."""
        self._modules, self._seen, self._claimed = {}, {}, set()
        modules = {MAKE_MODULE: self._make_module} if self._is_deterministic else {}
        return {MAKE_FUNCTION: self._make_function, **modules}

    def key_of(self, namespace: dict[str, Any]) -> str | None:
        """The key of a function's globals, if they are among these."""
        return next((key for key, it in self.namespaces.items() if it is namespace), None)

    def items(self) -> Iterator[tuple[tuple[str, str], Any]]:
        """Each variable's owner and name, and its value."""
        for key, namespace in self.namespaces.items():
            for name, value in namespace.items():
                if not name.startswith("__"):
                    yield (key, name), value
        for key, cells in self.closures.items():
            for name, value in cells.items():
                yield (key, name), value

    def successor(self, key: str, name: str) -> str | None:
        """The owner that has this variable of other code. It may have moved to another module."""
        if is_namespace(key):
            having = [at for at, namespace in self.namespaces.items() if name in namespace]
        else:
            alike = (at for at in self.closures if at.partition(":")[2] == key.partition(":")[2])
            having = [at for at in alike if name in self.closures[at]]
        if key not in having and len(having) == 1:
            return having[0]
        return key if key in having or key in self.namespaces else None

    def assign(self, key: str, name: str, value: Any) -> None:
        if key in self.closures:
            self.closures[key].cells[name].cell_contents = value
        else:
            self.namespaces[key][name] = value

    def _make_module(self, name: str, variables: dict[str, Any]) -> ModuleType:
        if (module := self._modules.get(name)) is None:
            module = self._modules[name] = ModuleType(name)
            self._add(name, vars(module))
        vars(module).update(variables, __builtins__=vars(builtins))
        return module

    def _add(self, module: str, namespace: dict[str, Any]) -> dict[str, Any]:
        self.namespaces[_unused(f"{module}:", self.namespaces)] = namespace
        return namespace

    def _make_function(self, code: CodeType, pickled: dict[str, Any], *rest: Any) -> FunctionType:
        """Give a module and its functions the same variables, which cloudpickle would not."""
        make = make_function if self._is_deterministic else _make_plain_function
        name = str(pickled.get("__name__", MAIN))
        if code.co_filename.startswith(_GENERATED):
            return make(code, pickled, *rest)
        if name != MAIN and not may_be_missing(name):
            return _make_plain_function(code, pickled, *rest)  # a standard decorator has made it
        if id(pickled) not in self._seen:
            is_first = self._is_deterministic and name not in self._claimed
            self._claimed.add(name)
            namespace = vars(self._make_module(name, pickled)) if is_first else None
            self._seen[id(pickled)] = pickled, namespace or self._add(name, pickled)
        self._code.append(code)
        return make(code, self._seen[id(pickled)][1], *rest)


class _Nonlocals(Mapping[str, Any]):
    """The variables in its closure that a function assigns."""

    def __init__(self, function: FunctionType) -> None:
        code, assigned = function.__code__, _assigned(function.__code__, "STORE_DEREF")
        cells = zip(code.co_freevars, function.__closure__ or (), strict=True)
        self.cells = {name: cell for name, cell in cells if name in assigned}

    def __getitem__(self, name: str) -> Any:
        with suppress(ValueError):  # it is empty
            return self.cells[name].cell_contents
        return None

    def __iter__(self) -> Iterator[str]:
        return iter(self.cells)

    def __len__(self) -> int:
        return len(self.cells)


def _assigned(code: CodeType, instruction: str) -> set[str]:
    return {each.argval for each in dis.get_instructions(code) if each.opname == instruction}


def make_function(code: CodeType, namespace: dict[str, Any], *rest: Any) -> FunctionType:
    """As in cloudpickle, but with ordered sets, unless the program defines these names itself."""
    for name, kind in sets.BY_NAME.items():
        namespace.setdefault(name, kind)
    if sets.asks_for_type(code):
        namespace.setdefault("type", sets.TypeOfSets)
    return _make_plain_function(code, namespace, *rest)


def _make_plain_function(code: CodeType, namespace: dict[str, Any], *rest: Any) -> FunctionType:
    namespace["__builtins__"] = vars(builtins)
    return FunctionType(code, namespace, *rest)


def is_variable(key: str) -> bool:
    """Whether an owner is a namespace or a closure, and no class."""
    return key.partition("#")[0].endswith((":", "()"))


def is_namespace(key: str) -> bool:
    """Whether an owner has global variables."""
    return key.partition("#")[0].endswith(":")


def _unused(key: str, taken: dict[str, Any]) -> str:
    keys = (key if number == 1 else f"{key}#{number}" for number in range(1, len(taken) + 2))
    return next(each for each in keys if each not in taken)
