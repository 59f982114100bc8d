"""Those who read the results of a batch wait while the cluster has no leader."""

import asyncio
from typing import Any

import pytest

from raycons.errors import Unavailable, Unreachable
from raycons.features.jobs.maps.bar import ProgressBar
from raycons.features.jobs.maps.core.execution import UnitResult
from raycons.features.jobs.maps.results import Results
from raycons.features.jobs.maps.storage.records import inline_value
from raycons.runtime.client import retrying
from raycons.runtime.serialization.pickles import dumps


class Read:
    """Answers, between which the cluster has problems."""

    def __init__(self, *results: int | Exception) -> None:
        self._results = [*results]

    async def next(self) -> list[tuple[int, UnitResult]]:
        if not self._results:
            return []
        result = self._results.pop(0)
        if isinstance(result, Exception):
            raise result
        return [(result, UnitResult(inline_value(dumps(result))))]


def test_results_go_on_after_a_time_without_a_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retrying, "RETRY_S", 0.0)
    records: Any = None

    async def read(reading: Any) -> list[int]:
        results: Any = Results(reading, records, "raise", ProgressBar("a", None), records)
        return [result async for result in results]

    assert asyncio.run(read(Read(1, Unavailable("no leader"), Unavailable("no leader"), 2))) == [
        1,
        2,
    ]
    with pytest.raises(Unreachable):
        asyncio.run(read(Read(1, Unreachable("no member"))))
