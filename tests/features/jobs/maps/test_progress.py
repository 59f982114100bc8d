"""The progress of a batch is what is recorded, and its rate suits quick and slow units."""

import copy
import pickle

import msgspec
import pytest

from raycons.errors import JobDeleted, NoRoom
from raycons.features.jobs.maps.progress import Progress, RateMeter, progress_of
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.records import BatchRecords, Throughput
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client, run_all


def inverse(number: int) -> float:
    """A unit, the first of which fails."""
    return 1 / number


@pytest.mark.parametrize("field", [{"reading": True}, {"straggler": "unit 5"}])
def test_the_fields_outside_the_tuple_count_like_the_others(field: dict[str, object]) -> None:
    plain, progress = Progress(3, 1, 10), Progress(3, 1, 10, **field)
    ((name, value),) = field.items()
    assert f"{name}={value!r}" in repr(progress)
    assert progress._asdict() == plain._asdict() | field
    assert [progress == plain, progress != plain, len({plain, progress})] == [False, True, 2]
    assert progress == (3, 1, 10, 0.0, None, "", False)
    assert progress == Progress(**progress._asdict()) == progress._replace(done=3)
    assert progress == copy.copy(progress) == pickle.loads(pickle.dumps(progress))


def test_a_pickle_from_before_a_field_existed_gets_its_default() -> None:
    old = b"craycons.batches.progress\nProgress\n(I3\nI1\nI10\nF0.0\nNV\nI00\nt\x81"
    assert pickle.loads(old + b".") == Progress(3, 1, 10)
    assert pickle.loads(old + b"(Vreading\nI01\ndb.") == Progress(3, 1, 10, reading=True)


def test_a_batch_runs_waits_is_cancelled_and_deleted() -> None:
    async def story(client: AsyncClient) -> None:
        records, batches = BatchRecords(client, id), BatchCatalog(client)
        everything = UnitSelection([(0, 10)])
        await records.put_throughput(Throughput(2.0))
        assert await progress_of(records, everything) == Progress(3, 1, 10, 2.0, 3.0)
        assert (await progress_of(records, UnitSelection([(1, 3)]))).finished
        await records.put_throughput(Throughput(0.0, straggler=(5, 61.0)))  # no run has ended
        assert (
            await progress_of(records, everything)
        ).straggler == "unit 5 has been running for 1:01"
        await records.put_throughput(Throughput(2.0, "no GPU"))
        assert await progress_of(records, everything) == Progress(3, 1, 10, trouble="no GPU")
        await records.update_spec(lambda each: msgspec.structs.replace(each, is_cancelled=True))
        assert await progress_of(records, everything) == Progress(3, 1, 10, cancelled=True)
        await batches.delete("inverses", id)
        with pytest.raises(JobDeleted):
            await progress_of(records, everything)

    with in_memory_client() as client:
        id = create_batch(client, "inverses", inverse, range(10))
        run_all(client, id, 4)
        client.run(story)


def test_full_disks_are_shown_although_they_accept_no_pace(monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(steps: object) -> None:
        raise NoRoom("full")

    async def story(client: AsyncClient) -> None:
        records, everything = BatchRecords(client, id), UnitSelection([(0, 10)])
        assert not (await progress_of(records, everything)).trouble
        monkeypatch.setattr(records._keys, "write", refuse)
        await records.put_throughput(Throughput(2.0))
        assert "full" in (await progress_of(records, everything)).trouble

    with in_memory_client() as client:
        id = create_batch(client, "inverses", inverse, range(10))
        client.run(story)


@pytest.mark.parametrize("run_s", [0.05, 1.0, 3600.0])
def test_the_rate_is_steady_between_runs_and_follows_a_change(run_s: float) -> None:
    rate_meter, now = RateMeter(0.0), 0.0
    for units in (1, 7):
        for _ in range(1000):
            now += run_s
            rate_meter.record(units, now)
        for later in (now, now + 0.9 * run_s):
            assert rate_meter.units_per_s(later) == pytest.approx(units / run_s, rel=0.05)
