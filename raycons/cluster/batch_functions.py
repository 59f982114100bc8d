"""Turns what a user passes to `map` into what the cluster stores: a function, and Ray's options."""

from __future__ import annotations

import inspect
import math
import reprlib
import sys
import sysconfig
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from hashlib import sha256
from pathlib import Path
from pickle import PicklingError
from types import CodeType, ModuleType
from typing import Any

from raycons.batches.description import Description
from raycons.batches.functions import makes_function, stored_function
from raycons.client.names import check_quoted
from raycons.client.pickles import by_value, dumps
from raycons.cluster.batch_options import job_environment
from raycons.errors import BadArgument

LONGEST_NAME = 7000  # bytes, so that keys have at most 8 KiB

# The rest of Ray's options are for calls, and raycons makes these.
_KEPT = frozenset(
    {
        "num_cpus",
        "num_gpus",
        "resources",
        "memory",
        "accelerator_type",
        "runtime_env",
        "scheduling_strategy",
        "label_selector",
        "fallback_strategy",
        "max_calls",
    }
)

_registering = threading.Lock()  # modules in cloudpickle, for one thread at a time


def wanted_batch(
    name: str, function: Any, parallel: Any, attempts: Any, delay: Any
) -> tuple[Description, bytes]:
    """The description of a batch without its inputs, and its function as bytes.

    Raises BadArgument for invalid arguments.
    """
    check_quoted("a batch", name, LONGEST_NAME)
    for what, number in (("parallel", 1 if parallel is None else parallel), ("attempts", attempts)):
        if isinstance(number, bool) or not isinstance(number, int) or number < 1:
            raise BadArgument(f"{what} is {number!r}; give a whole number from 1 on")
    if isinstance(delay, bool) or not isinstance(delay, int | float) or not 0 <= delay < math.inf:
        raise BadArgument(f"delay is {delay!r}; give the seconds between two attempts")
    code, given = _unwrapped(function)
    options = {key: value for key, value in given.items() if key in _KEPT and value is not None}
    is_class = makes_function(code)
    if is_class:
        options.pop("max_calls", None)
    description = Description(
        name,
        total=0,
        attempts=attempts,
        delay_s=float(delay),
        source=_source_of(code),
        parallel=parallel or int(is_class),
        options=dumps(options) if options else b"",
        environment=job_environment(),
        is_class=is_class,
    )
    return description, stored_function(whole(code))


def _unwrapped(function: Any) -> tuple[Any, dict[str, Any]]:
    """The plain function or class, and its options if it is a Ray task or actor class."""
    if type(function).__name__ in ("FuncWrapper", "ActorOptionWrapper"):  # what `options` returns
        node = function.bind()
        code, options = node._body, node.get_options()
    elif hasattr(function, "__ray_metadata__"):
        code, options = function.__ray_metadata__.modified_class, function._default_options
    elif hasattr(function, "_default_options"):
        code, options = function._function, function._default_options
    else:
        code, options = function, {}
    if hasattr(code, "__ray_actor_class__"):
        code = code.__ray_actor_class__
        if not makes_function(code):
            raise BadArgument(f"{code.__name__} needs a method __call__, which takes one input")
    if not callable(code):
        raise BadArgument(f"a batch needs a function or a class, not {reprlib.repr(function)}")
    return code, options


def _source_of(code: Any) -> str:
    """A hash of the text of a function, or of its instructions if it was typed at a prompt."""
    if isinstance(code, partial):
        code = code.func
    try:
        text = inspect.getsource(code)
    except (OSError, TypeError):
        methods = vars(code).values() if isinstance(code, type) else [code]
        text = "".join(_instructions(getattr(each, "__code__", None)) for each in methods)
    return sha256(text.encode(errors="replace")).hexdigest()[:16]


def _instructions(constant: object) -> str:
    if isinstance(constant, CodeType):
        parts = constant.co_code, *constant.co_names, *constant.co_consts
        return "".join(map(_instructions, parts))
    return "" if isinstance(constant, frozenset) else repr(constant)  # sets have no fixed order


def whole(code: Any) -> bytes:
    """A function or class by value, with the modules of the program that nobody has installed.

    After a stop of the whole cluster, only installed packages can be imported.
    """
    try:
        with _own_modules_by_value():
            return by_value(code)
    except Exception:  # noqa: BLE001  a module may have what cannot be pickled, such as a lock
        try:
            return by_value(code)
        except (TypeError, PicklingError) as error:
            raise BadArgument(
                f"the function of a batch cannot be stored with all that it uses: {error}."
                " Make locks and connections in the function, or in the __init__ of a class"
            ) from error


@contextmanager
def _own_modules_by_value() -> Iterator[None]:
    from ray import cloudpickle as untyped

    cloudpickle: Any = untyped

    with _registering:
        registered = cloudpickle.list_registry_pickle_by_value()  # by the program, which keeps them
        modules = [each for each in _own_modules() if each.__name__ not in registered]
        for module in modules:
            cloudpickle.register_pickle_by_value(module)
        try:
            yield
        finally:
            for module in modules:
                cloudpickle.unregister_pickle_by_value(module)


def _own_modules() -> Iterator[ModuleType]:
    """The imported modules that belong to the program, and to no package."""
    installed = {Path(path) for path in sysconfig.get_paths().values()}
    installed |= {Path(path) for path in sys.path if path.endswith("-packages")}
    for name, module in [*sys.modules.items()]:
        file = getattr(module, "__file__", None)
        if file is None or name == "__main__" or name != getattr(module, "__name__", ""):
            continue
        if name.partition(".")[0] not in ("raycons", "ray"):
            if not installed.intersection(Path(file).parents):
                yield module
