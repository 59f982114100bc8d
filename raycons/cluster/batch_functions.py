"""Turns what a user passes to `map` into what the cluster stores: a function, and Ray's options."""

from __future__ import annotations

import inspect
import math
import reprlib
from functools import partial
from hashlib import sha256
from pickle import PicklingError
from types import CodeType
from typing import Any

from raycons.batches.description import Description
from raycons.batches.functions import StoredFunction, is_loading, makes_function, stored_function
from raycons.client.names import check_quoted
from raycons.client.pickles import dumps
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


def wanted_batch(
    name: str, function: Any, parallel: Any, attempts: Any, delay: Any
) -> tuple[Description, bytes]:
    """The description of a batch without its inputs, and its function as bytes.

    Raises BadArgument for invalid arguments.
    """
    if is_loading():  # it would wait for the units that wait for this import
        raise BadArgument(
            "a module calls map while a worker imports it: call map from a function, or under "
            '`if __name__ == "__main__":`'
        )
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
    stored = _stored(code)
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
        program=stored.program,
    )
    return description, stored.data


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


def _stored(code: Any) -> StoredFunction:
    try:
        return stored_function(code)
    except (TypeError, PicklingError) as error:
        raise BadArgument(
            f"the function of a batch cannot be stored with all that it uses: {error}. Make locks "
            "and connections in the function, or in the __init__ of a class"
        ) from error
