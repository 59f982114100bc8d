"""Turns what a user passes to `map` into what the cluster stores: a function, and Ray's options."""

from __future__ import annotations

import inspect
from functools import partial
from hashlib import sha256
from pickle import PicklingError
from types import CodeType
from typing import Any

from raycons.batches.code.contents import is_instance
from raycons.batches.code.fingerprint import data_fingerprint, fingerprint
from raycons.batches.code.functions import (
    StoredFunction,
    is_callable_class,
    is_loading,
    serialize_function,
)
from raycons.batches.core.planner import NEVER
from raycons.batches.running.ray_options import job_environment
from raycons.batches.running.remote_code import RemoteCode, unwrap_remote
from raycons.batches.storage.spec import BatchSpec
from raycons.client.names import check_quoted
from raycons.errors import BadArgument
from raycons.numeric import whole_number
from raycons.queues.builder import checked_attempts, checked_delays_us
from raycons.serialization.pickles import dumps

MAX_NAME = 7000  # bytes, so that keys have at most 8 KiB

_TABLES = (
    ("pandas", "DataFrame", 'itertuples() or table.to_dict("records")'),
    ("polars", "DataFrame", "iter_rows(named=True)"),
    ("pyarrow", "Table", "to_pylist()"),
    ("pyarrow", "RecordBatch", "to_pylist()"),
)


def build_batch_spec(
    name: str, function: Any, parallel: Any, attempts: Any, delay: Any
) -> tuple[BatchSpec, bytes]:
    """The description of a batch without its inputs, and its function as bytes.

    Raises BadArgument for invalid arguments.
    """
    if is_loading():  # it would wait for the units that wait for this import
        raise BadArgument(
            "a module calls map while a worker imports it: call map from a function, or under "
            '`if __name__ == "__main__":`'
        )
    check_quoted("a batch", name, MAX_NAME)
    parallel = None if parallel is None else _check_count("parallel", parallel)
    attempts = checked_attempts(attempts) or NEVER
    delay_s, *later_delays_s = [each / 1e6 for each in checked_delays_us(delay)] or [0.0]
    remote = unwrap_remote(function).with_attempts(attempts)
    code, options, is_class = remote.code, remote.options, is_callable_class(remote.code)
    stored = _serialize(remote)
    description = BatchSpec(
        name,
        total=0,
        attempts=remote.attempts,
        max_deaths=remote.max_deaths,
        delay_s=delay_s,
        later_delays_s=(*later_delays_s,),
        source=_source_hash(code),
        fingerprint=fingerprint(code),
        data_fingerprint=data_fingerprint(code),
        parallel=parallel or int(is_class),
        options=dumps(options) if options else b"",
        environment=job_environment(),
        is_class=is_class,
        program=stored.program,
    )
    return description, stored.data


def check_inputs(inputs: object) -> None:
    """Raise BadArgument for a table, over which a loop gets columns instead of rows."""
    for module, name, rows in _TABLES:
        if is_instance(inputs, module, name):
            raise BadArgument(
                f"the inputs are a {name}, and a loop over it gets its columns: pass its rows with "
                f"table.{rows}, one column with table[name], or a list of smaller tables"
            )


def _check_count(what: str, given: Any) -> int:
    count = whole_number(given)
    if count is None or not 1 <= count < 1 << 63:
        raise BadArgument(f"{what} is {given!r}; give a whole number from 1 on")
    return count


def _source_hash(code: Any) -> str:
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


def _serialize(remote: RemoteCode) -> StoredFunction:
    try:
        return serialize_function(remote.code, remote.retry_on)
    except (TypeError, PicklingError) as error:
        raise BadArgument(
            f"the function of a batch cannot be stored with all that it uses: {error}. Make locks "
            "and connections in the function, or in the __init__ of a class"
        ) from error
