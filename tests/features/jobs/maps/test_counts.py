"""A repeated `map` says how many of its inputs are done, new and changed."""

from collections.abc import Iterable
from operator import itemgetter
from typing import Any

import pandas
import pytest

from raycons.features.jobs.maps.inputs.counts import InputCounts, describe_counts, print_counts
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from tests.features.jobs.maps.in_memory import (
    add_inputs,
    in_memory_client,
    run_all,
    serialized_function,
)


def number_of(pair: tuple[object, str]) -> int:
    return int(pair[1])


def start(
    client: BlockingClient, inputs: Iterable[Any], key: Any = itemgetter(0)
) -> tuple[str, InputCounts | None]:
    async def run(client: AsyncClient) -> tuple[str, InputCounts | None]:
        starting = BatchStarter(client, BatchSpec("a", 0), serialized_function(number_of), key)
        try:
            await starting.begin()
            await add_inputs(starting, inputs)
            id, _ = await starting.end()
            return id, await starting.counts()
        finally:
            await starting.close()

    return client.run(run)


def test_each_input_is_counted_once() -> None:
    first = {"a": "1", "b": "2", "c": "three", "gone": "4"}
    with in_memory_client() as client:
        id, counts = start(client, first.items())
        assert counts is None
        run_all(client, id, 4)
        second = {"new": "5", "a": "1", "b": "22", "c": "three"}
        change = "input 2 differs at [1], which was '2' and is '22'"
        assert start(client, second.items())[1] == (1, 1, 0, 1, 1, change, 0)
        assert start(client, second.items())[1] == (1, 1, 2, 0, 0, "", 0)
        assert start(client, first.items())[1] == (3, 1, 0, 0, 0, "", 0)


def test_inputs_without_keys_are_counted_too() -> None:
    inputs = [(number, "1") for number in range(1500)]
    with in_memory_client() as client:
        run_all(client, start(client, inputs, None)[0], 1200)
        assert start(client, inputs, None)[1] == (1200, 0, 300, 0, 0, "", 0)


@pytest.mark.parametrize(
    ("index", "found"),
    [
        (False, "9 unfinished, 0 new, 0 changed"),
        (True, "0 new, 9 changed (input 0 differs at .Index, which was 1 and is 0)"),
    ],
)
def test_a_dropped_row_changes_the_others_only_with_their_index(index: bool, found: str) -> None:
    with in_memory_client() as client:
        for ids in (range(10), range(1, 10)):
            rows = pandas.DataFrame({"id": ids}).itertuples(index=index)
            _, counts = start(client, rows, lambda row: row.id)
    assert counts and describe_counts("a", counts) == f"job 'a' has 9 inputs: 0 done, {found}"


def test_without_a_bar_only_changes_are_printed(capsys: pytest.CaptureFixture[str]) -> None:
    print_counts("a", InputCounts(1, 0, 0, 0, 0), describe_counts, bar=True)
    print_counts("b", InputCounts(1, 0, 0, 1, 0), describe_counts, bar=False)
    print_counts("c", InputCounts(0, 0, 0, 0, 2), describe_counts, bar=False)
    assert capsys.readouterr().err.splitlines() == [
        "raycons: job 'a' has 1 input: 1 done, 0 new, 0 changed",
        "raycons: job 'c' has 2 inputs: 0 done, 0 new, 2 changed",
    ]
