"""A batch begins once: programs with the same inputs share it, and others are refused."""

import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import pandas
import pytest

from raycons.errors import BadArgument
from raycons.features.jobs.maps import provenance
from raycons.features.jobs.maps.inputs.digests import InputHasher
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.keys import DATA
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization import bytecode
from raycons.runtime.serialization.pickles import loads
from tests.features.jobs.maps.in_memory import (
    add_inputs,
    in_memory_client,
    results,
    run_all,
    serialized_function,
)


def double(value: Any) -> Any:
    """A unit."""
    return value * 2


async def begin(client: AsyncClient, name: str = "a") -> BatchStarter:
    starting = BatchStarter(client, BatchSpec(name, 0), serialized_function(double))
    await starting.begin()
    return starting


async def start(client: AsyncClient, inputs: Iterable[Sequence[Any]]) -> tuple[str, int]:
    starting = await begin(client)
    try:
        for some in inputs:
            await add_inputs(starting, some)
        id, spec = await starting.end()
    finally:
        await starting.close()
    return id, spec.total


def started(client: BlockingClient, *inputs: Sequence[Any]) -> tuple[str, int]:
    return client.run(lambda client: start(client, inputs))


def test_the_same_program_finds_its_batch_again() -> None:
    inputs = [{"page": n, "tags": {"a", "b"}} for n in range(2500)]
    with in_memory_client() as client:
        first = started(client, inputs[:1000], inputs[1000:])
        assert first[1] == 2500
        assert started(client, inputs[:700], inputs[700:1900], inputs[1900:]) == first


def test_long_and_short_inputs_are_stored() -> None:
    inputs = [b"", b"x" * 700, b"y" * 100, b"z" * 5000, *[b"w" * 50] * 100]
    with in_memory_client(max_value_bytes=1000) as client:
        id, total = started(client, inputs)
        assert started(client, inputs) == (id, total)
        run_all(client, id, total)
        assert results(client, id) == [each * 2 for each in inputs]


@pytest.mark.parametrize(
    ("inputs", "message"),
    [
        ([1, 2, 4], "its input 2 was 3 and is 4"),
        ([True, 2, 3], "its input 0 was 1 and is True"),
        ([1, 2], "it has 3 inputs, and 3 is now missing"),
        ([], "it has 3 inputs, and 1 is now missing"),
        ([1, 2, 3, 9, 8], "it has 3 inputs, and 9 comes after them"),
    ],
)
def test_other_inputs_are_refused_with_the_first_difference(
    inputs: list[int], message: str
) -> None:
    with in_memory_client() as client:
        started(client, [1, 2], [3])
        with pytest.raises(BadArgument, match=re.escape(message)):
            started(client, inputs)
        with pytest.raises(BadArgument, match=re.escape(message)):
            started(client, *[[each] for each in inputs])


def test_the_rows_of_a_table_are_found_again_by_their_content() -> None:
    table = pandas.DataFrame({"id": [1, 2], "text": ["a", "b"]})
    with in_memory_client() as client:
        first = started(client, [*table.itertuples()])
        assert started(client, [*table.itertuples()]) == first
        table.loc[1, "text"] = "c"
        with pytest.raises(
            BadArgument, match=r"input 1 differs at \.text, which was 'b' and is 'c'"
        ):
            started(client, [*table.itertuples()])


def test_a_row_has_the_same_few_bytes_in_each_run() -> None:
    table = pandas.DataFrame({"id": [1], "no name": ["a"]})
    first, second = (InputHasher(None).digest_input(next(table.itertuples())) for _ in range(2))
    assert first == second
    assert len(first.pickled) < 500
    assert repr(loads(first.pickled)) == "Pandas(Index=0, id=1, _2='a')"


def test_rows_whose_class_was_stored_by_value_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    table = pandas.DataFrame({"id": [1, 2]})
    with in_memory_client() as client:
        with monkeypatch.context() as patch:
            patch.setattr(InputHasher, "_define_row", lambda *_: None)
            first = started(client, [*table.itertuples()])
        assert started(client, [*table.itertuples()]) == first


def test_inputs_get_the_bytecode_of_a_new_python(monkeypatch: pytest.MonkeyPatch) -> None:
    page = type("Page", (int,), {"__module__": "__main__", "__mul__": lambda page, n: -page})
    inputs = [page(n) for n in range(200)]
    with in_memory_client() as client:
        with monkeypatch.context() as patch:
            patch.setattr(sys.modules["__main__"], "Page", page, raising=False)
            with monkeypatch.context() as earlier:
                for module in (bytecode, provenance):
                    earlier.setattr(module, "PYTHON", "3.0")
                id, total = started(client, inputs)
            assert started(client, inputs) == (id, total)
        run_all(client, id, total)  # a worker lacks the class, and loads its definition
        assert results(client, id) == [-n for n in range(200)]


def test_two_programs_that_start_the_same_batch_share_it() -> None:
    async def scenario(client: AsyncClient) -> None:
        one, two, other = [await begin(client) for _ in range(3)]
        for each in (one, two):
            await add_inputs(each, [1, 2, 3])
        await add_inputs(other, [1, 5])
        assert await one.end() == await two.end()
        with pytest.raises(BadArgument, match="its input 1 was 2 and is 5"):
            await other.end()
        for each in (one, two, other):
            await each.close()
        left = [entry.key.split(b"/")[3] async for entry in AsyncKv(client).scan(DATA)]
        assert len({*left}) == 1

    with in_memory_client() as client:
        client.run(scenario)


def test_a_batch_without_inputs_has_nothing_to_do() -> None:
    with in_memory_client() as client:
        id, total = started(client)
        assert (total, results(client, id)) == (0, [])


def test_a_changed_function_runs_the_units_that_are_left() -> None:
    async def renew(client: AsyncClient) -> int:
        starting = BatchStarter(
            client, BatchSpec("a", 0, source="new"), serialized_function(triple)
        )
        await starting.begin()
        await add_inputs(starting, [1, 2])
        _, spec = await starting.end()
        await starting.close()
        return spec.code

    with in_memory_client() as client:
        id, total = started(client, [1, 2])
        assert client.run(renew) == client.run(renew)
        run_all(client, id, total)
        assert results(client, id) == [3, 6]


def triple(value: Any) -> Any:
    """Another unit."""
    return value * 3


def test_an_input_is_stored_as_it_was_when_it_was_given() -> None:
    def rows() -> Iterator[list[int]]:
        row = [0]
        for row[0] in range(3):  # as a reader does that has one buffer
            yield row

    with in_memory_client() as client:
        id, total = client.run(lambda client: start(client, [rows()]))  # type: ignore[list-item]
        run_all(client, id, total)
        assert results(client, id) == [[0, 0], [1, 1], [2, 2]]


def test_large_inputs_do_not_pile_up_and_a_bad_one_is_named() -> None:
    with in_memory_client() as client:
        starting = client.run(begin)
        assert [starting.add(bytes(3 << 20)) for _ in range(2)] == [False, True]
        with pytest.raises(BadArgument, match=r"input 2, <generator .* cannot be stored"):
            starting.add(each for each in ())
        client.run(lambda _: starting.close())
