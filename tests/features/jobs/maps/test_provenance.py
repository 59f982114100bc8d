"""Each start knows how many results are of other code, whoever stores them or dies."""

import asyncio
import pickle
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

import msgspec
import pytest

from raycons.errors import BadArgument
from raycons.features.jobs.maps import provenance
from raycons.features.jobs.maps.bar import ProgressBar
from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.core.execution import UnitResult, store_effect_for
from raycons.features.jobs.maps.core.planner import Run
from raycons.features.jobs.maps.provenance import (
    CodeChanged,
    CodeVersion,
    CodeVersionFence,
    IfChanged,
    Provenance,
    StaleResultCount,
    finish_code_change,
)
from raycons.features.jobs.maps.reading import OrderedReader
from raycons.features.jobs.maps.results import Results
from raycons.features.jobs.maps.running.checkpoints import Checkpoints
from raycons.features.jobs.maps.running.worker import BatchWorker, CannotRun
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.keys import DATA
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.result_records import ResultRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import (
    Killed,
    add_inputs,
    create_batch,
    in_memory_client,
    results,
    run_all,
    serialized_function,
)


def label(code: str, value: Any) -> str:
    """A unit."""
    if value == "bad" and code != "mended":
        raise ValueError(code)
    return code * (2000 if value == "long" else 1)


class Program:
    """Starts one batch with one function after another."""

    def __init__(self, client: BlockingClient) -> None:
        self.client = client
        self.id = ""

    def start(
        self, code: str, inputs: Iterable[Any], if_changed: IfChanged = "keep", **more: Any
    ) -> StaleResultCount:
        wanted = BatchSpec("a", 0, source=more.pop("source", ""), fingerprint=code)

        async def start(client: AsyncClient) -> StaleResultCount:
            function = serialized_function(partial(label, code))
            starting = BatchStarter(client, wanted, function, if_changed=if_changed, **more)
            await starting.begin()
            await add_inputs(starting, inputs)
            self.id, _ = await starting.end()
            await starting.close()
            return starting.stale

        return self.client.run(start)

    def run(self, total: int) -> list[Any]:
        """Run the units below `total`; returns all results."""
        run_all(self.client, self.id, total)
        return results(self.client, self.id)

    def call(self, function: Any) -> Any:
        return self.client.run(lambda client: function(BatchRecords(client, self.id)))

    def failures(self) -> int:
        pages = self.call(lambda records: records.results.pages())
        return sum(each.failed.bit_count() for each in pages.values())


@pytest.fixture
def program() -> Iterator[Program]:
    with in_memory_client(max_value_bytes=4000) as client:
        yield Program(client)


def test_every_start_counts_the_results_of_other_code(program: Program) -> None:
    inputs = range(PAGE + 10)
    assert program.start("a", inputs) == (0, 0, 0)
    program.run(3)
    assert program.start("a", inputs) == (0, 0, 0)
    assert [program.start("b", inputs) for _ in range(2)] == [(3, 0, 0)] * 2
    program.run(PAGE + 5)
    assert program.start("b", inputs) == (3, 0, 0)
    assert program.start("c", inputs) == (PAGE + 5, 0, 0)
    assert program.start("a", inputs) == (PAGE + 2, 0, 0)
    assert program.run(PAGE + 10).count("a") == 8
    assert program.start("b", inputs) == (8, 0, 0)


@pytest.mark.parametrize("key", [None, str])
def test_a_failure_stays_until_other_code_tries_again(program: Program, key: Any) -> None:
    inputs = [1, "bad", 2]
    program.start("a", inputs, key=key)
    program.run(3)
    program.start("a", inputs, key=key)
    assert program.failures() == 1
    assert program.start("b", inputs, key=key) == (2, 0, 0)
    assert repr(program.run(3)) == "['a', ValueError('b'), 'a']"
    assert (program.start("b", inputs, key=key), program.failures()) == ((2, 0, 0), 1)
    assert program.start("mended", inputs, key=key) == (2, 0, 0)
    assert program.run(3) == ["a", "mended", "a"]
    assert program.start("a", inputs, key=key) == (1, 0, 0)


@pytest.mark.parametrize("if_changed", ["keep", "redo", "raise"])
def test_failures_alone_are_no_reason_to_refuse_or_to_warn(
    program: Program, if_changed: IfChanged
) -> None:
    program.start("a", ["bad"])
    program.run(1)
    assert program.start("mended", ["bad"], if_changed) == (0, 0, 0)
    assert program.run(1) == ["mended"]


def test_a_refused_map_leaves_the_failures(program: Program) -> None:
    program.start("a", [1, "bad"])
    program.run(2)
    with pytest.raises(BadArgument, match=r"computed 1 result\."):
        program.start("mended", [1, "bad"], "raise")
    assert program.failures() == 1


def test_a_failure_runs_again_when_its_input_returns(program: Program) -> None:
    program.start("a", [1, "bad"], key=str)
    program.run(2)
    program.start("mended", [1], key=str)
    program.start("mended", [1, "bad"], key=str)
    assert program.run(2) == ["a", "mended"]


def test_failures_that_an_earlier_release_has_kept_run_again(
    program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def as_earlier_release(records: BatchRecords) -> None:
        found = await Provenance.read(records)
        await found.replace(
            msgspec.structs.replace(found.description, fingerprint="mended"), redo=False
        )
        await finish_code_change(records)

    program.start("a", [1, "bad"])
    program.run(2)
    with monkeypatch.context() as patch:
        patch.setattr(provenance, "_outdated_units", lambda *_: {})
        patch.setattr(provenance, "_without_failures", lambda each: each)
        program.call(as_earlier_release)
    assert program.failures() == 1
    assert program.start("mended", [1, "bad"]) == (1, 0, 0)
    assert program.run(2) == ["a", "mended"]


def test_raise_changes_nothing(program: Program) -> None:
    program.start("a", range(3))
    assert program.start("b", range(3), "raise") == (0, 0, 0)  # there are no results yet
    program.run(2)
    with pytest.raises(BadArgument, match=r"a different version computed 2 results\. .*redo"):
        program.start("c", range(3), "raise")
    assert program.run(3) == ["b"] * 3
    assert program.start("b", range(3), "raise") == (0, 0, 0)


def test_redo_removes_the_answers_of_other_code_with_their_parts(program: Program) -> None:
    async def parts(client: AsyncClient) -> int:
        found = await AsyncKv[bytes](client, "bytes").range(prefix=DATA)
        return sum(b"a" * 2000 in (entry.value or b"") for entry in found)

    # A whole page, and a part of one.
    for inputs, recorded in ((["long", "bad", 1], 0), (["long", "bad", 1, 2], 0b1010)):
        program.start("a", inputs)
        program.run(3)
        program.start("mended", inputs)
        if len(inputs) > 3:
            program.run(len(inputs))
        assert program.client.run(parts) == 1
        assert program.start("mended", inputs, "redo") == (0, 0, 0)
        assert program.call(lambda it: it.results.pages())[0].recorded == recorded
        assert program.client.run(parts) == 0
        assert {each[:6] for each in program.run(len(inputs))} == {"mended"}
        assert program.start("a", inputs) == (len(inputs), 0, 0)
        program.client.run(lambda client: BatchCatalog(client).delete("a", program.id))


def test_only_the_present_inputs_count_and_run_again(program: Program) -> None:
    program.start("a", range(5), key=int)
    program.run(5)
    assert program.start("b", [3, 1], key=int) == (2, 0, 0)
    assert program.start("b", [3, 1], "redo", key=int) == (0, 0, 0)
    assert program.run(5) == ["a", "b", "a", "b", "a"]
    assert program.start("b", range(5), key=int) == (3, 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("if_changed", ["keep", "redo"])
def test_a_change_survives_the_death_of_its_program_at_each_write(
    if_changed: IfChanged, monkeypatch: pytest.MonkeyPatch
) -> None:
    def dying(original: Any) -> Any:
        async def write(*arguments: Any) -> Any:
            nonlocal left
            outcome = await original(*arguments)
            if not (left := left - 1):
                raise Killed
            return outcome

        return write

    for writes in range(1, 5 if if_changed == "redo" else 4):
        with in_memory_client() as client:
            program, left, total = Program(client), writes, PAGE + 3
            inputs = ["bad", *range(1, total)]
            program.start("a", inputs)
            program.run(PAGE + 1)
            with monkeypatch.context() as patch:
                for kind, name in ((BatchRecords, "put_code"), (ResultRecords, "store")):
                    patch.setattr(kind, name, dying(getattr(kind, name)))
                with pytest.raises(Killed):
                    program.start("mended", inputs, if_changed)
            program.call(finish_code_change)  # as the scheduler does
            kept = PAGE if if_changed == "keep" else 0
            assert program.run(total) == ["mended"] + ["a"] * kept + ["mended"] * (total - kept - 1)
            assert program.start("mended", inputs) == (kept, 0, 0)


def test_a_process_that_finishes_a_redo_late_removes_nothing(
    program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: list[Any] = []
    finish = provenance._finish

    async def noted(*arguments: Any) -> None:
        calls.append(arguments)
        await finish(*arguments)

    monkeypatch.setattr(provenance, "_finish", noted)
    program.start("a", range(3))
    program.run(3)
    program.start("b", range(3), "redo")
    program.run(3)
    program.client.run(lambda _: finish(*calls[0]))
    assert results(program.client, program.id) == ["b"] * 3
    assert program.start("b", range(3)) == (0, 0, 0)


def test_a_worker_stores_only_while_its_function_is_the_present_one(program: Program) -> None:
    async def loaded(records: BatchRecords) -> CodeVersionFence:
        fence = CodeVersionFence(records)
        await fence.function()
        return fence

    async def store(records: BatchRecords) -> None:
        is_stored, page = False, await records.results.page(0)
        answers = {page.bitmap.recorded.bit_length(): UnitResult(b"=" + pickle.dumps("a"))}
        while not is_stored:
            is_stored, page = await fence.store(0, page, store_effect_for(0, page.bitmap, answers))

    program.start("a", range(3))
    fence = program.call(loaded)
    program.call(store)
    assert program.start("b", range(3)) == (1, 0, 0)
    with pytest.raises(CodeChanged):
        program.call(store)
    assert program.start("a", range(3)) == (0, 0, 0)
    program.call(store)
    assert program.start("b", range(3)) == (2, 0, 0)


@pytest.mark.parametrize("is_running", [False, True], ids=["before the run", "during it"])
def test_a_unit_that_has_killed_the_workers_of_other_code_does_not_fail(
    program: Program, monkeypatch: pytest.MonkeyPatch, is_running: bool
) -> None:
    program.start("a", range(2))
    _, spec = program.call(lambda records: records.read_spec())
    worker = BatchWorker(program.client, program.id, spec.code)
    worker.execute(Run(1, 0, 0b01, {}, given_up="it crashed"))
    assert program.failures() == 1
    mend = partial(program.start, "b", range(2))
    if is_running:
        monkeypatch.setattr(
            "raycons.features.jobs.maps.running.worker._check_references", lambda _: mend()
        )
    else:
        mend()
    with pytest.raises(CannotRun, match="has changed"):
        worker.execute(Run(2, 0, 0b10, {}, given_up="it crashed"))
    assert program.failures() == 0


def test_a_batch_without_a_record_is_known_by_its_source(program: Program) -> None:
    for first_source, stale in (("", 0), ("edited", 2)):
        program.id = create_batch(program.client, "a", partial(label, "a"), range(4))
        program.run(2)
        assert program.start("a", range(4), source=first_source) == (stale, 0, 0)
        program.run(3)
        assert program.start("b", range(4), source="other") == (3, 0, 0)
        assert program.start("a", range(4), source=first_source) == (stale, 0, 0)
        program.client.run(lambda client: BatchCatalog(client).delete("a", program.id))


def test_an_earlier_release_cancels_a_batch_or_changes_its_function(program: Program) -> None:
    def change(**fields: Any) -> None:
        edit = partial(msgspec.structs.replace, fingerprint="", **fields)
        program.client.run(lambda client: BatchRecords(client, program.id).update_spec(edit))

    program.start("a", range(4))
    program.run(2)
    change(is_cancelled=True)
    assert program.start("a", range(4)) == (0, 0, 0)
    change(source="edited")
    assert program.start("a", range(4)) == (2, 0, 0)  # any of them may be of its function


def test_another_python_compares_the_text_and_the_data() -> None:
    stored = CodeVersion("text", "instructions", "data", "3.11")
    assert stored.matches(CodeVersion("text", "others", "data", "3.12"))
    assert not stored.matches(CodeVersion("edited", "others", "data", "3.12"))
    assert not stored.matches(CodeVersion("text", "others", "other data", "3.12"))
    assert stored.matches(CodeVersion("text with a comment", "instructions", "data", "3.11"))


def test_a_reader_gets_the_new_result_if_a_redo_has_removed_a_long_one(program: Program) -> None:
    async def begin(records: BatchRecords) -> Results[str]:
        _, spec = await records.read_spec()
        progress: Any = None
        found = Results[str](
            OrderedReader(records, spec), records, "raise", ProgressBar("", None), progress
        )
        assert await anext(found) == "a"
        return found

    program.start("a", [1, "long"])
    program.run(2)
    found = program.call(begin)
    program.start("b", [1, "long"], "redo")
    program.run(2)
    assert program.client.run(lambda _: found.__anext__()) == "b" * 2000


def test_checkpoints_of_other_code_are_kept_refused_or_deleted_for_good(program: Program) -> None:
    async def worker(records: BatchRecords) -> Checkpoints:
        fence = CodeVersionFence(records)
        await fence.function()
        return Checkpoints(
            records, Run(1, 0, 1, {}), BatchSpec("a", 1), fence, set(), asyncio.sleep
        )

    program.start("a", [0])
    old = program.call(worker)
    program.call(lambda _: old.save(0, b"weights"))
    with pytest.raises(BadArgument, match="a different version computed 1 checkpoint"):
        program.start("b", [0], "raise")
    program.call(lambda _: old.save(0, b"better weights"))  # the refusal has changed nothing
    for if_changed, left in (("keep", b"better weights"), ("redo", None), ("keep", None)):
        assert not any(program.start("b", [0], if_changed))  # type: ignore[arg-type]
        with pytest.raises(CodeChanged):
            program.call(lambda _: old.save(0, b"late"))
        assert program.call(lambda _: old.load(0)) == left
    new = program.call(worker)
    program.call(lambda _: new.save(0, b"mended"))
    program.start("b", [0], "redo")
    assert program.call(lambda _: new.load(0)) == b"mended"
