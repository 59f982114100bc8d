"""Starts a batch for `cluster.map`, or finds one for `cluster.batch`."""

import sys
import warnings
from collections.abc import AsyncIterable, Callable, Iterable, Sequence, Sized
from collections.abc import Set as AbstractSet
from typing import Any, NamedTuple, get_args

import msgspec

from raycons.arguments import check_choice
from raycons.errors import BadArgument
from raycons.features.jobs.maps.bar import ProgressBar, find_display
from raycons.features.jobs.maps.handle import retry_until_timeout
from raycons.features.jobs.maps.inputs.contents import ContentOf
from raycons.features.jobs.maps.inputs.counts import InputCounts, describe_counts, print_counts
from raycons.features.jobs.maps.inputs.iterables import InputLimit, iterables_of
from raycons.features.jobs.maps.progress import progress_of
from raycons.features.jobs.maps.provenance import IfChanged
from raycons.features.jobs.maps.running.coordinator import ensure_coordinator, start_coordinator
from raycons.features.jobs.maps.running.jobs import this_job
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.tables.methods import BaseJob
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.client.shell import AsyncClient

# Units begin after this time if the inputs have not ended. Most lists have by then, so one with a
# bad input leaves no batch behind.
FIRST_OF_LIST_S, FIRST_OF_ITERATOR_S = 1.0, 0.1


class StartOptions(NamedTuple):
    """How a program starts a batch; see `cluster.map`."""

    key: Callable[[Any], object] | None = None
    if_changed: IfChanged = "keep"
    max_inputs: int | None = None
    detached: bool = True
    bar: bool = True
    describe: Callable[[str, InputCounts], str] = describe_counts  # for a batch that existed
    content_of: ContentOf | None = None  # for files with compare="content"
    patterns: bytes = b""  # see `BatchSpec`


async def begin_storing_inputs(
    client: AsyncClient,
    cluster: str,
    wanted: BatchSpec,
    code: bytes,
    inputs: object,
    options: StartOptions,
) -> BatchStarter:
    """Begin to store the inputs of a batch."""
    key, if_changed, max_inputs, detached, *_ = options
    check_choice("if_changed", if_changed, get_args(IfChanged))
    if detached not in (True, False):
        raise BadArgument(f"detached is {detached!r}; expected True or False")
    limit = await in_calling_thread(InputLimit, inputs, max_inputs)  # it asks for their length
    await start_coordinator(client, cluster)  # which deletes them if this program dies meanwhile
    wanted = msgspec.structs.replace(wanted, job=this_job(), is_detached=bool(detached))
    wanted = msgspec.structs.replace(wanted, patterns=wanted.patterns or options.patterns)
    listed = inputs if isinstance(inputs, Sequence | AbstractSet) else ()
    starting = BatchStarter(
        client,
        wanted,
        code,
        key,
        if_changed,
        limit=limit,
        cluster=cluster,
        listed=listed,
        content_of=options.content_of,
    )
    await starting.begin()
    is_list = all(isinstance(it, Sized) for it in iterables_of(inputs)) and not has_batch(inputs)
    starting.publish_from(FIRST_OF_LIST_S if is_list else FIRST_OF_ITERATOR_S)
    return starting


def has_batch(inputs: object) -> bool:
    """Whether the inputs are results of another batch, which take time and have their own bar."""
    return any(isinstance(each, BaseJob) for each in iterables_of(inputs))


def warn_of_other_code(description: str, depth: int) -> None:
    """Warn that results of other code are kept, at the line so many frames above the caller."""
    caller = sys._getframe(depth + 1)
    # Without a registry: `warnings.warn` shows a text only once for each line of a process.
    warnings.warn_explicit(
        f'{description}. They are kept. To recompute them, pass if_changed="redo"',
        RuntimeWarning,
        caller.f_code.co_filename,
        caller.f_lineno,
        caller.f_globals.get("__name__", "<string>"),
    )


async def start_batch(
    client: AsyncClient,
    cluster: str,
    wanted: BatchSpec,
    code: bytes,
    inputs: Iterable[Any] | AsyncIterable[Any],
    options: StartOptions,
) -> tuple[str, BatchSpec]:
    """Store a batch unless it exists, and have it run; returns its identity and spec."""
    starting = await begin_storing_inputs(client, cluster, wanted, code, inputs, options)
    has_bar = options.bar and not has_batch(inputs)

    async def catch_up() -> None:
        await starting.flush()
        if bar.is_due:
            bar.show(await starting.progress())

    try:
        with ProgressBar(wanted.name, find_display() if has_bar else None) as bar:
            if isinstance(inputs, AsyncIterable):
                async for each in inputs:
                    if starting.add(each) or bar.is_due:
                        await catch_up()
            else:
                for each in inputs:
                    if starting.add(each) or bar.is_due:
                        await catch_up()
        found = await starting.end()
        print_counts(wanted.name, await starting.counts(), options.describe, bar=options.bar)
    finally:
        await starting.close()
    if any(starting.stale):
        warn_of_other_code(starting.stale.describe(wanted.name), depth=2)
    return found


async def find_batch(client: AsyncClient, cluster: str, name: str) -> tuple[str, BatchSpec]:
    """The identity and the spec of a batch; raises BadArgument if there is none."""
    found = await BatchCatalog(client).find(name)
    if found is None:
        raise BadArgument(f"there is no job {name!r}: start it with cluster.map({name!r}, ...)")
    id, _ = found
    records = BatchRecords(client, id)
    spec = await records.read_full_spec()
    if not spec.is_stopped:
        if not (await progress_of(records, await records.selection(spec))).finished:
            await ensure_coordinator(client, cluster)
    return id, spec


async def all_batches(client: AsyncClient, timeout_s: float | None) -> list[tuple[str, BatchSpec]]:
    """The identities and specs of all batches, by name."""
    found = await retry_until_timeout(BatchCatalog(client).all, timeout_s)
    return sorted(found.items(), key=lambda each: each[1].name)
