"""One parallel map after the other, and the proof that each input had one result.

Each call of the function returns another token. So a result that was replaced, or was lost and
computed again, differs from the one that a program has read before.
"""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from raycons.errors import RayconsError
from raycons.features.jobs.maps.running.checkpoints import current_unit
from raycons.lab.chaos.proofs import Proof
from raycons.selftest.chaos.workloads.contract import FINISH_S, PAUSE_S, Handle, Stopped

CLAIM = "each input of a map had one result"
UNITS = 40
UNIT_S = 0.05
INPUT_S = 0.02  # between two inputs, so that faults also find a map that reads them
RESULT_S = 2.0  # after which the program looks whether the run is over

Result = tuple[int, str]  # the input, and the token


class MapWorkload:
    """See `FeatureWorkload`."""

    def __init__(self, handle: Handle, prefix: str) -> None:
        self._handle = handle
        self._prefix = f"{prefix}map/"
        self._readings: dict[str, list[list[Result]]] = {}  # by batch; some were interrupted

    async def run(self, stopped: Stopped) -> None:
        while not stopped():
            await self._finish(f"{self._prefix}{len(self._readings)}", INPUT_S, stopped)

    async def proof(self) -> Proof:
        deadline = time.monotonic() + FINISH_S
        for name in self._readings:
            await self._finish(name, 0.0, lambda: time.monotonic() > deadline)
        return one_result_each(self._readings)

    async def clear(self) -> None:
        for name in self._readings:
            await (await self._handle().job(name)).delete()

    async def _finish(self, name: str, input_s: float, stopped: Stopped) -> None:
        """Call `map` again after each error, as a program that is started again does."""
        while not await self._map(name, input_s):
            if stopped():
                return
            await asyncio.sleep(PAUSE_S)

    async def _map(self, name: str, input_s: float) -> bool:
        """Start a batch or go on with it; returns whether it has ended."""
        import ray

        reading: list[Result] = []
        self._readings.setdefault(name, []).append(reading)
        # It takes no CPU from the user's work, and the faults may kill any number of workers.
        function, options = KINDS[[*self._readings].index(name) % len(KINDS)]
        task: Any = ray.remote(num_cpus=0, max_retries=-1)(function)
        with suppress(RayconsError, TimeoutError):
            batch = await self._handle().map(
                name, task, _inputs(input_s), parallel=2, bar=False, timeout=RESULT_S, **options
            )
            async for result in batch:
                reading.append(result)  # noqa: PERF401  an error may end the loop
            return True
        return False


async def _inputs(input_s: float) -> AsyncIterator[int]:
    for number in range(UNITS):
        yield number
        await asyncio.sleep(input_s)


def _unit(number: int) -> Result:
    time.sleep(UNIT_S)
    return number, secrets.token_hex(8)


def _saving_unit(number: int) -> Result:
    unit = current_unit()
    token = unit.checkpoint or secrets.token_hex(8)
    unit.save(token)
    return _unit(number)[0], token


def _list_of_units(numbers: list[int]) -> list[Result]:
    return [*map(_unit, numbers)]


# The maps take these functions and options in turns. A save fails or hangs without the cluster.
KINDS: tuple[tuple[Callable[..., Any], dict[str, Any]], ...] = (
    (_saving_unit, {"concurrency": 4, "at_most": 5.0, "attempts": 0}),
    (_list_of_units, {"batch_size": 4}),
    (_unit, {}),
)


def one_result_each(readings: Mapping[str, Sequence[Sequence[Result]]]) -> Proof:
    """Whether the last reading of each batch is whole, and begins with each earlier one.

    >>> whole = [(number, "a") for number in range(UNITS)]
    >>> for readings in ([whole[:3], whole], [whole[:3]], [[(0, "b")], whole]):
    ...     print(one_result_each({"m": readings}).detail)
    1 maps of 40 inputs, started 2 times
    job 'm' has 3 of 40 results, or those of other inputs
    a result of job 'm' has changed
    """
    for name, (*earlier, last) in readings.items():
        if [number for number, _ in last] != [*range(UNITS)]:
            detail = f"job {name!r} has {len(last)} of {UNITS} results, or those of other inputs"
            return Proof(CLAIM, False, detail)
        if any(each != last[: len(each)] for each in earlier):
            return Proof(CLAIM, False, f"a result of job {name!r} has changed")
    calls = sum(map(len, readings.values()))
    return Proof(CLAIM, True, f"{len(readings):,} maps of {UNITS} inputs, started {calls:,} times")
