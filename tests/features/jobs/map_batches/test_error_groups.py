"""The failed rows of a job in groups, each of which can run again alone."""

import pytest

from tests.features.jobs.map_batches.files import column
from tests.features.jobs.map_batches.jobs import Batch, Job, bad, calls, is_bad


def two_errors(batch: Batch) -> Batch:
    if is_bad(batch):
        first = int(batch["id"][0])
        raise KeyError(first) if first % 2 else OSError(f"no row {first}")
    return batch


@pytest.mark.slow
def test_only_the_rows_of_a_group_run_again(job: Job) -> None:
    bad.update({1, 2, 3, 5})
    (job.source / "b.parquet").write_bytes(b"PAR1 and no more")
    started = job.start(two_errors, batch_size=1)
    started.watch(timeout=60)
    odd, even, damaged = started.error_groups()
    assert [(each.count, each.error[:7]) for each in (odd, even)] == [
        (3, "KeyErro"),
        (1, "OSError"),
    ]
    assert [each.number for each in started.failed(2, group=odd)] == [1, 3]

    def retried(group: object) -> tuple[int, int, list[list[int]]]:
        calls.clear()
        return started.retry(group=group), started.watch(timeout=60).failed, sorted(calls)

    assert retried(even) == retried(even.id) == (1, 5, [[2]])
    bad.intersection_update({5})
    assert retried(odd) == (3, 3, [[1], [3], [5]])
    assert retried(damaged) == (1, 3, [])
    assert (job.run(two_errors, batch_size=1).keys(), calls) == ({2, 5, None}, [])
    started = job.start(two_errors, batch_size=1)
    started.watch(timeout=60)
    assert (retried(even), retried(even)) == ((1, 2, [[2]]), (0, 2, []))
    assert sorted(column(job.out)) == [0, 1, 2, 3, 4, 6, 7]
