"""Turns what a user passes to `map` into what the cluster stores: a function, and Ray's options."""

import inspect
import os
from collections.abc import Iterable, Mapping
from functools import partial
from hashlib import sha256
from pickle import PicklingError
from types import CodeType
from typing import Any

from msgspec.structs import replace

from raycons.arguments import MAX_INT64, check_int, check_number, check_seconds
from raycons.errors import BadArgument
from raycons.features.jobs.maps.code.functions import (
    StoredFunction,
    is_loading,
    serialize_function,
)
from raycons.features.jobs.maps.inputs.iterables import parameter_names
from raycons.features.jobs.maps.provenance import NAMED
from raycons.features.jobs.maps.running.ray_options import job_environment, without_secrets
from raycons.features.jobs.maps.running.remote_code import RemoteCode, unwrap_remote
from raycons.features.jobs.maps.running.variables import read_variables, share_variables
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.queues.builder import checked_delays_us
from raycons.features.user_functions.kinds import is_callable_class
from raycons.runtime.client.names import check_quoted
from raycons.runtime.user_code.contents import is_instance
from raycons.runtime.user_code.module_text import reading_once
from raycons.runtime.user_code.parts import digest_parts
from raycons.runtime.user_code.snapshot import take_snapshot
from raycons.runtime.user_code.stored_modules import ModuleContents
from raycons.util.formatting import brief
from raycons.util.numeric import whole_number

MAX_NAME = 7000  # bytes, so that keys have at most 8 KiB
MAX_VERSION = 200  # characters; each footer and checkpoint repeats it
MIN_AMOUNT = 0.0001  # of a resource in Ray

_TABLES = (
    ("pandas", "DataFrame", 'itertuples(index=False) or table.to_dict("records")'),
    ("polars", "DataFrame", "iter_rows(named=True)"),
    ("pyarrow", "Table", "to_pylist()"),
    ("pyarrow", "RecordBatch", "to_pylist()"),
)


def build_batch_spec(
    name: str,
    function: Any,
    parallel: Any,
    attempts: Any,
    delay: Any,
    *,
    batch_size: Any = None,
    concurrency: Any = None,
    at_most: Any = None,
    max_failed: Any = None,
    version: Any = None,
    env: Any = None,
    resources: Mapping[str, Any] | None = None,
    subject: Any = None,
    settings: Mapping[str, Any] | None = None,
    iterables: int = 1,
) -> tuple[BatchSpec, bytes]:
    """The spec of a batch without its inputs, and its function as bytes.

    If `function` is a wrapper of raycons, `subject` is the user's callable inside it, which alone
    decides the version, with these `settings`. Raises BadArgument for invalid arguments.
    """
    if is_loading():  # it would wait for the units that wait for this import
        raise BadArgument(
            "map was called while a worker was importing the module: move the call into a "
            'function, or under `if __name__ == "__main__":`'
        )
    check_quoted("a job", name, MAX_NAME)
    parallel = None if parallel is None else check_int("parallel", parallel, 1, MAX_INT64)
    delay_s, *later_delays_s = [each / 1e6 for each in checked_delays_us(delay)] or [0.0]
    if not isinstance(function, RemoteCode):
        function = unwrap_remote(function, **(resources or {}))
    remote: RemoteCode = function.with_attempts(attempts)
    code, is_class = remote.code, is_callable_class(remote.code)
    own = code if subject is None else subject
    subject = partial(own, *settings.values()) if settings else own
    concurrency = concurrency_of(concurrency, remote.options)
    options, variables = remote.options, read_variables(env)
    if concurrency > 1 and not is_class:
        options = _options_of_actors(options)
    stored_options, environment = without_secrets(options, job_environment(hidden=variables))
    spec = BatchSpec(
        name,
        total=0,
        attempts=remote.attempts,
        limits_calls=remote.limits_calls,
        max_deaths=remote.max_deaths,
        delay_s=delay_s,
        later_delays_s=(*later_delays_s,),
        source=_named(version) or _with_iterables(_source_hash(subject), iterables),
        parallel=parallel or int(is_class),
        options=stored_options,
        environment=environment,
        variables=share_variables(variables) if variables else "",
        is_class=is_class,
        batch_size=0 if batch_size is None else check_int("batch_size", batch_size, 1, MAX_INT64),
        concurrency=concurrency,
        at_most_s=0.0 if at_most is None else check_seconds("at_most", at_most),
        max_failed=0 if max_failed is None else check_int("max_failed", max_failed, 1, MAX_INT64),
        function_name=_name_of(subject),
        parameters=parameter_names(code, iterables),
    )
    with reading_once():
        snapshot = take_snapshot(subject)
        if snapshot.problems:
            raise BadArgument(snapshot.problems[0])
        stored = _serialize(remote, spec, snapshot.contents)
        if version is not None:
            return replace(spec, program=stored.program), stored.data
        objects, parts = digest_parts(own, {**snapshot.named, **(settings or {})}, snapshot.reach)
    return replace(
        spec,
        program=stored.program,
        fingerprint=_with_iterables(snapshot.fingerprint, iterables),
        data_fingerprint=snapshot.data_fingerprint,
        modules_fingerprint=snapshot.modules_fingerprint + objects,
        parts=parts,
    ), stored.data


def resource_options(
    num_cpus: object, num_gpus: object, accelerator_type: object, memory: object, resources: object
) -> dict[str, Any]:
    """Return the options of `ray.remote` for the arguments that are set; raises BadArgument.

    >>> resource_options(2, None, "A100", None, {"disk": 1})
    {'num_cpus': 2.0, 'accelerator_type': 'A100', 'resources': {'disk': 1.0}}
    """
    amounts = {"num_cpus": num_cpus, "num_gpus": num_gpus, "memory": memory}
    options: dict[str, Any] = {
        name: _amount(name, value) for name, value in amounts.items() if value is not None
    }
    if (gpus := options.get("num_gpus", 0)) > 1 and gpus % 1:
        raise BadArgument(f"num_gpus is {gpus:g}; above 1, Ray needs a whole number")
    if accelerator_type is not None:
        if not isinstance(accelerator_type, str) or not accelerator_type.strip():
            raise BadArgument(
                f'accelerator_type is {brief(accelerator_type)}; expected a name such as "A100"'
            )
        options["accelerator_type"] = accelerator_type
    for name, value in check_mapping("resources", resources).items():
        if name in ("CPU", "GPU"):
            raise BadArgument(f"resources cannot contain {name!r}; use num_{name.lower()}s")
        if name == "memory":
            raise BadArgument("resources cannot contain 'memory'; use the argument memory")
        options.setdefault("resources", {})[name] = _amount(f"resources[{name!r}]", value)
    return options


def _amount(name: str, value: object) -> float:
    number = check_number(name, value, "a non-negative number")
    if 0 < number < MIN_AMOUNT:
        raise BadArgument(f"{name} is {number:g}; Ray reserves either 0 or at least {MIN_AMOUNT}")
    return number


def check_mapping(name: str, values: object) -> dict[str, Any]:
    """Return the argument as a dict with string keys, or {} for None; raises BadArgument."""
    if values is None:
        return {}
    if not isinstance(values, Mapping) or not all(isinstance(key, str) for key in values):
        raise BadArgument(f"{name} is {brief(values)}; expected a dict with string keys")
    return dict(values)


def check_inputs(inputs: object) -> None:
    """Raise BadArgument if a loop would not get what was meant."""
    for module, name, rows in _TABLES:
        if is_instance(inputs, module, name):
            raise BadArgument(
                f"the inputs are a {name}, and iterating over it yields its columns: pass its "
                f"rows with table.{rows}, one column with table[name], or a list of smaller tables"
            )
    if is_instance(inputs, "ray.data", "Dataset", "DataIterator"):
        raise BadArgument(
            "the inputs are a Ray Dataset: pass its files to cluster.map_batches, or pass its "
            "rows with dataset.iter_rows() and key=, since their order differs from run to run"
        )
    for_files = "use raycons.files(pattern) for one unit per file, or [value] for a single unit"
    if isinstance(inputs, os.PathLike) and not isinstance(inputs, Iterable):
        raise BadArgument(f"the inputs are one path, {brief(str(inputs))}: {for_files}")
    if isinstance(inputs, str | bytes | bytearray):
        each = "character" if isinstance(inputs, str) else "byte"
        raise BadArgument(
            f"the inputs are {brief(inputs)}, so each {each} would become a unit: {for_files}. If "
            "that is what you want, pass list(value)"
        )


def concurrency_of(given: Any, options: dict[str, Any]) -> int:
    """The argument `concurrency`, or else Ray's option of the same meaning."""
    of_ray = int(options.get("max_concurrency") or 0)
    if given is None:
        return of_ray or 1
    count = check_int("concurrency", given, 1, MAX_INT64)
    if of_ray and of_ray != count:
        raise BadArgument(
            f"concurrency={count} conflicts with Ray's equivalent option "
            f"max_concurrency={of_ray}: pass only one of them"
        )
    return count


def _options_of_actors(options: dict[str, Any]) -> dict[str, Any]:
    """The options of a task, for the actors that run a function with concurrency."""
    # For a GPU, Ray sets max_calls itself.
    if options.get("max_calls") and not options.get("num_gpus"):
        raise BadArgument(
            f"concurrency conflicts with Ray's option max_calls={options['max_calls']}, which "
            "would stop a process while other calls are still running in it: pass only one of them"
        )
    kept = {name: value for name, value in options.items() if name not in ("max_calls", "name")}
    return {"num_cpus": 1} | kept  # as a task; an actor would take none


def _named(version: object) -> str:
    """Return `BatchSpec.source` for the argument `version`; "" for None.

    >>> _named("2"), _named(2)
    ('version=2', 'version=2')
    """
    if version is None:
        return ""
    word = version if (number := whole_number(version)) is None else str(number)
    if not (isinstance(word, str) and 0 < len(word) <= MAX_VERSION and word.isprintable()):
        raise BadArgument(f'version is {brief(version)}; expected a short name, such as "2"')
    return NAMED + word


def _with_iterables(digest: str, count: int) -> str:
    """`map(f, a, b)` has the inputs of `map(f, zip(a, b))`, so it must count as other code."""
    return digest if count == 1 or not digest else f"{digest}*{count}"


def _name_of(code: Any) -> str:
    while isinstance(code, partial):
        code = code.func
    return str(getattr(code, "__name__", type(code).__name__)).strip("<>")


def _source_hash(code: Any) -> str:
    """A hash of the text of a function, or of its instructions if it was typed at a prompt."""
    if isinstance(code, partial):
        code = code.func
    try:
        text = inspect.getsource(code)
    except OSError, TypeError:
        methods = vars(code).values() if isinstance(code, type) else [code]
        text = "".join(_instructions(getattr(each, "__code__", None)) for each in methods)
    return sha256(text.encode(errors="replace")).hexdigest()[:16]


def _instructions(constant: object) -> str:
    if isinstance(constant, CodeType):
        parts = constant.co_code, *constant.co_names, *constant.co_consts
        return "".join(map(_instructions, parts))
    return "" if isinstance(constant, frozenset) else repr(constant)  # sets have no fixed order


def _serialize(remote: RemoteCode, spec: BatchSpec, contents: ModuleContents) -> StoredFunction:
    try:
        return serialize_function(remote.code, remote.retry_on, spec, contents)
    except (TypeError, PicklingError) as error:
        raise BadArgument(
            f"the job's function, or something it refers to, cannot be stored: {error}. Create "
            "locks and connections inside the function, or in the __init__ of a class"
        ) from error
