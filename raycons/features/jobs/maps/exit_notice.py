"""Says what becomes of the batches that a program leaves unfinished.

Ctrl-C and `ray job stop` end only the program, and people expect them to free the GPUs. A program
whose Ray ends with it says nothing, but notes in the store that this end is no unit's fault.
"""

import asyncio
import os
import shlex
import sys
import time
import weakref
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, wait
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from raycons.errors import JobDeleted, RayconsError
from raycons.features.jobs.maps.running.jobs import this_job
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.ray_connection.connecting import in_worker
from raycons.runtime.exit_hooks import before_ray_ends, was_stopped
from raycons.runtime.member.ray_support.lookup import started_ray_here
from raycons.util.formatting import printable

NOTICE_VARIABLE = "RAYCONS_EXIT_NOTICE"  # 0 in a script that ends Ray after the program
MAX_BATCHES = 20  # the latest ones
ANSWER_S = 1.0  # `ray job stop` kills a program after three seconds


@dataclass
class _Started:
    """A batch that this program has started, and whose end it has not seen."""

    client: weakref.ref[AsyncClient]
    loop: asyncio.AbstractEventLoop
    line: str
    is_interrupted: bool = False  # its last wait


_started: dict[str, _Started] = {}  # by identity
os.register_at_fork(after_in_child=_started.clear)


def notice(cluster: str, spec: BatchSpec) -> str:
    """The line for an unfinished batch.

    >>> notice("prod", BatchSpec("two words", 9)).split(": ")[1:]
    ["job 'two words' keeps running. To stop it", "raycons job 'two words' --cancel --name prod"]
    """
    if not spec.is_detached:
        return (
            f"raycons: job {spec.name!r} pauses while no program is waiting for it. Rerun map() to "
            "resume"
        )
    words = ["--cancel", "--name", cluster]
    words = [*words, "--", spec.name] if spec.name.startswith("-") else [spec.name, *words]
    command = printable(shlex.join(["raycons", "job", *words]))
    return f"raycons: job {spec.name!r} keeps running. To stop it: {command}"


def add(client: AsyncClient, cluster: str, id: str, spec: BatchSpec) -> None:
    """This program has started a batch."""
    _started[id] = _Started(weakref.ref(client), asyncio.get_running_loop(), notice(cluster, spec))
    for earlier in [*_started][:-MAX_BATCHES]:
        remove(earlier)
    before_ray_ends(_at_exit)


def remove(id: str) -> None:
    """This program has seen the end of a batch."""
    _started.pop(id, None)


def set_interrupted(id: str, *, is_interrupted: bool) -> None:
    """Note how the last wait for a batch has ended."""
    if started := _started.get(id):
        started.is_interrupted = is_interrupted


def print_at_prompt(id: str) -> None:
    """Ctrl-C has ended a wait. Print the line now in a notebook or at a prompt, which go on."""
    if (hasattr(sys, "ps1") or "ipykernel" in sys.modules) and (started := _started.get(id)):
        print_notice(started.line)


def _at_exit() -> None:
    if not _started or in_worker():
        return
    if started_ray_here():
        _note_end_of_ray()
    elif os.environ.get(NOTICE_VARIABLE) != "0":
        _print_all()


def _note_end_of_ray() -> None:
    async def note(records: BatchRecords) -> None:
        await records.runs.put_ended(job)

    job = this_job()
    notes = [_submit(note, id, started) for id, started in [*_started.items()]]
    wait(filter(None, notes), ANSWER_S)


def _print_all() -> None:
    asked = [(each, _submit(_is_unfinished, id, each)) for id, each in [*_started.items()]]
    deadline = time.monotonic() + ANSWER_S
    for started, result in asked:
        is_unfinished = started.is_interrupted or was_stopped()  # unless the cluster knows better
        if result is not None:
            with suppress(RayconsError, TimeoutError):
                is_unfinished = result.result(max(deadline - time.monotonic(), 0.0))
        if is_unfinished:
            print_notice(started.line)


def _submit[T](
    call: Callable[[BatchRecords], Coroutine[Any, Any, T]], id: str, started: _Started
) -> Future[T] | None:
    client = started.client()
    if client is None or client.closed or not started.loop.is_running():
        return None
    return asyncio.run_coroutine_threadsafe(call(BatchRecords(client, id)), started.loop)


async def _is_unfinished(records: BatchRecords) -> bool:
    try:
        _, spec = await records.read_spec()
        return not spec.is_stopped and await records.has_work(spec)
    except JobDeleted:
        return False


def print_notice(line: str) -> None:
    """Write a line to standard error, unless a daemon has removed or closed that stream."""
    with suppress(OSError, ValueError):
        if sys.stderr is not None:
            sys.stderr.write(line + "\n")
            sys.stderr.flush()
