"""What the instructions of a function do, read and change, apart from their file and lines."""

import dis
from collections.abc import Iterator, Sequence
from functools import lru_cache
from inspect import CO_VARARGS, CO_VARKEYWORDS
from types import CodeType
from typing import Any, NamedTuple

_MUTATORS = frozenset(
    {"add", "append", "appendleft", "clear", "discard", "extend", "insert", "move_to_end"}
    | {"pop", "popitem", "popleft", "remove", "setdefault", "update"}
)
_VARIABLE_LOADS = ("LOAD_GLOBAL", "LOAD_NAME", "LOAD_DEREF", "LOAD_FAST", "STORE_FAST_LOAD_FAST")
_CONSTANT_LOADS = ("LOAD_CONST", "LOAD_SMALL_INT")

ANY_ATTRIBUTE = "*"  # ends the path of an assignment whose name is computed

Path = tuple[str, ...]  # a variable, and its attributes: ("self", "cache")


class Mutation(NamedTuple):
    """A statement that assigns to a variable or an attribute, or changes its content."""

    path: Path
    is_assignment: bool
    is_update: bool = False  # the assignment reads the old value, as `n += 1` does
    key: object = None  # of the only item that changes; None: any may
    constant: tuple[object, ...] = ()  # the value that it assigns, if that is a constant


class CodeAnalysis(NamedTuple):
    """A function's code, with that of the functions and classes inside it."""

    instructions: tuple[Any, ...]
    globals: frozenset[str]  # that it reads or assigns
    attributes: frozenset[str]  # of any object
    imports: frozenset[str]  # names of what may be modules; relative ones begin with a dot
    reads: frozenset[Path]  # each with all the attributes that follow the variable
    writes: tuple[Mutation, ...]
    indirect_writes: tuple[Mutation, ...]  # see `_indirect_mutations`


@lru_cache(maxsize=1024)
def analyze_code(code: CodeType) -> CodeAnalysis:
    """Analyze the code of a function.

    >>> found = analyze_code((lambda page: seen.add(page.strip())).__code__)
    >>> sorted(found.globals), sorted(found.attributes), [each.path for each in found.writes]
    (['seen'], ['add', 'strip'], [('seen',)])
    """
    steps = [each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG"]
    inner = [analyze_code(each) for each in code.co_consts if isinstance(each, CodeType)]

    def names(*opnames: str) -> frozenset[str]:
        return frozenset(each.argval for each in steps if each.opname in opnames)

    return CodeAnalysis(
        _instructions(code, steps),
        names("LOAD_GLOBAL", "LOAD_NAME", "STORE_GLOBAL").union(*(each.globals for each in inner)),
        names("LOAD_ATTR").union(*(each.attributes for each in inner)),
        frozenset(_imports(steps)).union(*(each.imports for each in inner)),
        frozenset(_reads(code, steps)).union(*(each.reads for each in inner)),
        (*_mutations(steps), *(write for each in inner for write in each.writes)),
        (*_indirect_mutations(steps), *(write for each in inner for write in each.indirect_writes)),
    )


def with_nested(code: CodeType) -> Iterator[CodeType]:
    """Some code, and that of all functions and classes inside it."""
    yield code
    for each in code.co_consts:
        if isinstance(each, CodeType):
            yield from with_nested(each)


def _instructions(code: CodeType, steps: Sequence[dis.Instruction]) -> tuple[Any, ...]:
    count = code.co_argcount + code.co_kwonlyargcount
    found: list[Any] = [code.co_varnames[:count], code.co_flags & (CO_VARARGS | CO_VARKEYWORDS)]
    # A NOP only marks a line. So jumps count instructions without them, and not bytes.
    numbers, count = {}, 0
    for step in steps:
        numbers[step.offset] = count
        count += step.opname != "NOP"
    for step, following in zip(steps, [*steps[1:], steps[-1]], strict=True):
        if step.opname == "NOP" or following.argval == "__firstlineno__":
            continue
        argument = step.argval
        if step.opcode in dis.hasconst:
            argument = code.co_consts[step.arg or 0]
        elif step.opcode in dis.hasjrel:
            argument = min(numbers.get(step.argval + skip, count) for skip in (0, 2, 4))
        if isinstance(argument, CodeType):
            argument = analyze_code(argument).instructions
        found.append((step.opname, argument))
    return tuple(found)


def _imports(steps: Sequence[dis.Instruction]) -> Iterator[str]:
    module = ""
    for at, step in enumerate(steps):
        if step.opname == "IMPORT_NAME":
            module = "." * steps[at - 2].argval + step.argval
            yield module
        elif step.opname == "IMPORT_FROM":
            yield f"{module.removesuffix('.')}.{step.argval}"


def _reads(code: CodeType, steps: Sequence[dis.Instruction]) -> Iterator[Path]:
    cells = (*code.co_cellvars, *code.co_freevars)
    for at, step in enumerate(steps):
        if step.opname.startswith(_VARIABLE_LOADS):
            path, _ = _path(steps, at)
            # LOAD_FAST also passes a cell to an inner function.
            if "FAST" not in step.opname or path[0] not in cells:
                yield path


def _path(steps: Sequence[dis.Instruction], at: int) -> tuple[Path, int]:
    """The variable that a step loads with its attributes, and the number of the step after them."""
    loaded = steps[at].argval
    path: Path = (loaded[-1] if isinstance(loaded, tuple) else loaded,)  # some load two variables
    end = at + 1
    while steps[end].opname == "LOAD_ATTR":
        path, end = (*path, steps[end].argval), end + 1
    return path, end


def _mutations(steps: Sequence[dis.Instruction]) -> Iterator[Mutation]:
    reads: list[tuple[Path, int | None]] = []  # with their lines
    assignments: list[tuple[Path, int | None, tuple[object, ...]]] = []
    for at, step in enumerate(steps):
        line = step.positions.lineno if step.positions else None
        is_constant = steps[at - 1].opname in _CONSTANT_LOADS and not step.is_jump_target
        constant: tuple[object, ...] = (steps[at - 1].argval,) if is_constant else ()
        if step.opname in ("STORE_GLOBAL", "STORE_DEREF"):
            assignments.append(((step.argval,), line, constant))
        if not step.opname.startswith(_VARIABLE_LOADS):
            continue
        path, end = _path(steps, at)
        reads += [(path[:length], line) for length in range(1, len(path) + 1)]
        if len(path) > 1 and path[-1] in _MUTATORS:
            yield Mutation(path[:-1], is_assignment=False)
        elif steps[end].opname == "STORE_ATTR":
            assignments.append(((*path, steps[end].argval), line, constant))
        elif _is_copy(steps[end], 1) and steps[end + 1].opname == "LOAD_ATTR":  # self.calls += 1
            yield Mutation((*path, steps[end + 1].argval), is_assignment=True, is_update=True)
        elif length := _key_length(steps, end):
            is_constant = length == 1 and steps[end].opname in _CONSTANT_LOADS
            yield Mutation(
                path, is_assignment=False, key=steps[end].argval if is_constant else None
            )
    for path, line, constant in assignments:
        yield Mutation(path, is_assignment=True, is_update=(path, line) in reads, constant=constant)


def _indirect_mutations(steps: Sequence[dis.Instruction]) -> Iterator[Mutation]:
    """The writes through `setattr`, `vars` and `__dict__`, those below an item, and `a = a or b`.

    `fingerprint` ignores them, because the digests of stored batches must stay the same.

    >>> found = analyze_code((lambda: (setattr(a, "b", 1), c["d"][0].append(1))).__code__)
    >>> [(each.path, each.key) for each in found.indirect_writes]
    [(('a', 'b'), None), (('c',), 'd')]
    """
    updated = {each.path for each in _mutations(steps) if each.is_update}
    for at, step in enumerate(steps):
        if step.opname == "STORE_ATTR" and steps[at - 1].opname.startswith("CALL"):
            yield Mutation(("", step.argval), is_assignment=True)  # no variable has the object
        if not step.opname.startswith(_VARIABLE_LOADS):
            continue
        path, end = _path(steps, at)
        before = steps[at - 1 - (steps[at - 1].opname == "PUSH_NULL")]
        called = before.argval if before.opname.startswith(_VARIABLE_LOADS) else None
        following = steps[end]
        key = following.argval if following.opname in _CONSTANT_LOADS else None
        if called == "setattr":
            is_named = isinstance(key, str) and steps[end + 1].opname.startswith("LOAD_")
            yield Mutation((*path, str(key) if is_named else ANY_ATTRIBUTE), is_assignment=True)
        elif called == "vars" and _is_changed(steps, end + 1):
            yield Mutation((*path, ANY_ATTRIBUTE), is_assignment=True)
        elif "__dict__" in path:
            length = path.index("__dict__")
            if _is_changed(steps, at + length + 1):
                yield Mutation((*path[:length], ANY_ATTRIBUTE), is_assignment=True)
        elif _is_item(steps, end) and _is_changed(steps, end + 2):
            yield Mutation(path, is_assignment=False, key=key)
        elif path in updated and _is_test(steps[end + _is_copy(following, 1)]):
            yield Mutation(path, is_assignment=True)


def _is_changed(steps: Sequence[dis.Instruction], at: int) -> bool:
    """Whether the steps from here on change the value on the stack, or anything below it."""
    while at < len(steps):
        step = steps[at]
        if step.opname == "LOAD_ATTR":
            if step.argval in _MUTATORS:
                return True
            at += 1
        elif _is_item(steps, at):
            at += 2
        else:
            return step.opname == "STORE_ATTR" or _key_length(steps, at) > 0
    return False


def _is_item(steps: Sequence[dis.Instruction], at: int) -> bool:
    """Whether two steps read an item whose key is a constant or a variable."""
    if not steps[at].opname.startswith((*_CONSTANT_LOADS, *_VARIABLE_LOADS)):
        return False
    return steps[at + 1].argrepr == "[]"


def _key_length(steps: Sequence[dis.Instruction], first: int) -> int:
    """How many instructions compute the key, if the value on the stack gets an item; else 0."""
    above = 0  # values on the stack
    for at in range(first, len(steps)):
        step = steps[at]
        if above == 1 and (step.opname in ("STORE_SUBSCR", "DELETE_SUBSCR") or _is_copy(step, 2)):
            return at - first
        above += dis.stack_effect(step.opcode, step.arg, jump=False)
        if above < 1:
            break
    return 0


def _is_test(step: dis.Instruction) -> bool:
    return "_IF_" in step.opname or step.opname == "TO_BOOL"


def _is_copy(step: dis.Instruction, depth: int) -> bool:
    return step.opname == "COPY" and step.arg == depth
