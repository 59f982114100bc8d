"""Turns what a user passes to `map_batches` into the spec and the function of a batch."""

import os
import warnings
from collections.abc import Iterable, Mapping
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple, get_args

import pyarrow as pa
from msgspec.structs import replace

from raycons.arguments import MAX_INT64, check_choice, check_int, check_seconds
from raycons.errors import BadArgument, FileUnreachable
from raycons.features.jobs.input_files.listing import Compare, address
from raycons.features.jobs.input_files.tables.reading import with_column_types
from raycons.features.jobs.input_files.tables.shards import ReadPlan
from raycons.features.jobs.map_batches.core.blame import Limits
from raycons.features.jobs.map_batches.core.runs import IfVanished
from raycons.features.jobs.map_batches.output.parquet import as_stored
from raycons.features.jobs.map_batches.running.calls import CallOptions
from raycons.features.jobs.map_batches.running.conversion import BatchFormat
from raycons.features.jobs.map_batches.running.worker import ShardWorker, WorkerOptions
from raycons.features.jobs.maps.arguments import (
    build_batch_spec,
    check_mapping,
    concurrency_of,
    resource_options,
)
from raycons.features.jobs.maps.core.blame import MIN_DEATHS
from raycons.features.jobs.maps.provenance import IfChanged
from raycons.features.jobs.maps.running.remote_code import RemoteCode, remote_code
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.queues.builder import checked_delays_us
from raycons.features.user_functions.kinds import is_asynchronous, is_callable_class, without_remote
from raycons.util.formatting import brief

# For a shard as a whole: an input that is out of reach, and deaths before its first checkpoint.
SHARD_ATTEMPTS = 5
SHARD_DELAYS_S = (0.0, 2.0, 10.0, 30.0)
BATCH_SIZE = 1024  # for None and "auto", with which Ray Data promises no number of rows either
# The arguments of `map_batches` that a worker needs, and `preview` lacks.
_IN_PREVIEW = {
    **dict.fromkeys(("num_cpus", "num_gpus", "accelerator_type", "memory", "resources")),
    "concurrency": None,
    "at_most": None,
    "attempts": 1,
    "delay": 0.0,
}

type Arguments = SimpleNamespace  # those of `map_batches` or `preview` by name, unchecked


class JobRequest(NamedTuple):
    """What the arguments ask for."""

    spec: BatchSpec  # without its inputs, rows and last step
    code: bytes
    options: WorkerOptions


def build_job(given: Arguments) -> JobRequest:
    """Raises BadArgument for invalid arguments. It runs code of the user, as pickling does."""
    check_choice("if_changed", given.if_changed, get_args(IfChanged))
    check_choice("if_vanished", given.if_vanished, get_args(IfVanished))
    check_choice("compare", given.compare, get_args(Compare))
    check_choice("detached", given.detached, (True, False))
    user = _user_code(given)
    options = _worker_options(given, user, _output(given.output))
    is_class = is_callable_class(user.code)
    workers = {name: it for name, it in user.options.items() if name != "max_concurrency"}
    wrapper = RemoteCode(
        partial(ShardWorker, user.code, options) if is_class else ShardWorker(user.code, options),
        {"num_cpus": 1} | workers,  # an actor would take none, and have no limit but the memory
        attempts=SHARD_ATTEMPTS,
        retry_on=(FileUnreachable,),
        max_deaths=SHARD_ATTEMPTS,
        limits_calls=user.limits_calls,
    )
    calls = options.calls
    types = {name: str(kind) for name, kind in (options.column_types or {}).items()}
    # Footers store the digest of this, so another form would make all rows those of other code.
    settings = {
        "fn_args": calls.fn_args,
        "fn_kwargs": calls.fn_kwargs,
        "batch_format": calls.batch_format,
        "columns": options.columns,
        "column_types": types,
    }
    spec, code = build_batch_spec(
        given.name,
        wrapper,
        given.parallel,
        None,
        SHARD_DELAYS_S,
        at_most=given.at_most,
        max_failed=given.max_failed,
        version=given.version,
        env=given.env,
        subject=user.code,
        settings=settings,
    )
    _warn_of_threads(given, user)
    parallel = 0 if given.parallel is None else spec.parallel
    return JobRequest(replace(spec, parallel=parallel, output=options.output), code, options)


def local_code(given: Arguments) -> tuple[Any, WorkerOptions]:
    """Return the function or class for `preview`, which has no output and no retries."""
    user = _user_code(given := SimpleNamespace(vars(given) | _IN_PREVIEW))
    return user.code, _worker_options(given, user, "")


def _warn_of_threads(given: Arguments, user: RemoteCode) -> None:
    """Warn if `concurrency` probably means the number of workers, as it does in Ray Data."""
    is_model = is_callable_class(user.code) and user.options.get("num_gpus")
    count = given.concurrency or 1
    if is_model and count > 1 and given.parallel is None and not is_asynchronous(user.code):
        warnings.warn(
            f"concurrency={count} calls each instance from {count} threads, which share its GPU. "
            f"For {count} workers, as in Ray Data, pass parallel={count} instead. If you want "
            "threads, pass both",
            RuntimeWarning,
            stacklevel=4,
        )


def _user_code(given: Arguments) -> RemoteCode:
    """The function, or the class with its arguments, and the options of its workers."""
    code, options = without_remote(given.function)
    if not callable(code):
        raise BadArgument(f"map_batches needs a function or a class, not {brief(given.function)}")
    options |= resource_options(
        given.num_cpus, given.num_gpus, given.accelerator_type, given.memory, given.resources
    )
    arguments = _values("fn_constructor_args", given.fn_constructor_args)
    named = check_mapping("fn_constructor_kwargs", given.fn_constructor_kwargs)
    if arguments or named:
        if not is_callable_class(code):
            raise BadArgument(
                "fn_constructor_args and fn_constructor_kwargs are for a class with __call__: a "
                "function takes fn_args and fn_kwargs"
            )
        code = partial(code, *arguments, **named)
    return remote_code(code, options).with_attempts(given.attempts)


def _worker_options(given: Arguments, user: RemoteCode, output: str) -> WorkerOptions:
    batch_format: Any = "numpy" if given.batch_format == "default" else given.batch_format
    check_choice("batch_format", batch_format, get_args(BatchFormat))
    at_most_s = 0.0 if given.at_most is None else check_seconds("at_most", given.at_most)
    calls = CallOptions(
        _values("fn_args", given.fn_args),
        check_mapping("fn_kwargs", given.fn_kwargs),
        batch_format,
        bool(given.zero_copy_batch),
        _schema(given.schema),
        concurrency_of(given.concurrency, user.options),
        at_most_s,
        user.retry_on,
    )
    limits = Limits(
        user.attempts,
        user.max_deaths or max(user.attempts, MIN_DEATHS),
        f"TimeoutError: the attempt took longer than at_most={at_most_s:g} s, in a call that held "
        "Python's GIL",
    )
    column_types = check_mapping("column_types", given.column_types) or None
    with_column_types(ReadPlan(1), column_types)  # raises BadArgument for what is no type
    return WorkerOptions(
        output,
        calls,
        _batch_size(given.batch_size),
        limits,
        (*(each / 1e6 for each in checked_delays_us(given.delay)),) or (0.0,),
        _columns(given.columns),
        column_types,
    )


def _batch_size(size: object) -> int:
    is_open = size is None or (isinstance(size, str) and size == "auto")
    return BATCH_SIZE if is_open else check_int("batch_size", size, 1, MAX_INT64)


def _output(output: object) -> str:
    if not isinstance(output, str | os.PathLike) or not str(output).strip() or "*" in str(output):
        raise BadArgument(
            f"output is {brief(output)}; expected a folder, or a URL such as s3://bucket/path"
        )
    url = address(output)
    if url.startswith("/") and "/runtime_resources/working_dir_files/" in url:
        raise BadArgument(
            f"the output {url} would be deleted with the working directory of this Ray job: use a "
            "bucket, or the absolute path of a shared folder"
        )
    return url


def _columns(columns: object) -> tuple[str, ...] | None:
    if columns is None:
        return None
    names = _values("columns", columns)
    if not names or not all(isinstance(each, str) for each in names):
        raise BadArgument(f"columns is {brief(columns)}; expected a list of names, or None for all")
    return (*dict.fromkeys(names),)


def _schema(schema: object) -> bytes:
    if schema is None:
        return b""
    try:
        given = schema if isinstance(schema, pa.Schema) else pa.schema(schema)
    except (TypeError, ValueError, AttributeError) as error:
        raise BadArgument(
            f"schema is {brief(schema)}; expected a pyarrow.Schema, or a dict such as "
            '{"id": "int64"}'
        ) from error
    fields = {each.name: each.with_nullable(True) for each in given}
    return as_stored(pa.schema(fields.values(), given.metadata))


def _values(name: str, values: object) -> tuple[Any, ...]:
    if values is None:
        return ()
    if isinstance(values, str | bytes | Mapping) or not isinstance(values, Iterable):
        raise BadArgument(f"{name} is {brief(values)}; expected a list or a tuple")
    return (*values,)
