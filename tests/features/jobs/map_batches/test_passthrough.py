"""A column that the function only passes on does not change, in any `batch_format`."""

import io
import json
from decimal import Decimal
from random import Random
from typing import Any, get_args

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons.features.jobs.input_files.tables.json_values import json_field
from raycons.features.jobs.map_batches.output.nested_types import has_unreadable_nulls
from raycons.features.jobs.map_batches.output.row_encoding import encode_rows
from raycons.features.jobs.map_batches.running.conversion import BatchFormat, from_batch, to_batch
from tests.features.jobs.map_batches.test_conversion import stored

LEAVES: dict[pa.DataType, list[Any]] = {
    pa.null(): [None],
    pa.bool_(): [True, False],
    pa.int8(): [-128, 0],
    pa.int64(): [1, -(2**63), 2**53 + 1],
    pa.uint64(): [1, 2**64 - 1],
    pa.float16(): [np.float16(0.5)],
    pa.float32(): [0.1, float("nan")],
    pa.float64(): [-0.0, 0.0, float("inf"), float("nan")],
    pa.decimal128(18, 2): [Decimal("1.50"), Decimal(-300)],
    pa.decimal256(50, 0): [Decimal(10**45)],
    pa.string(): ["", "größe\0"],
    pa.large_string(): ["nan"],
    pa.binary(): [b"", b"\xff\0"],
    pa.binary(2): [b"a\0"],
    pa.dictionary(pa.int32(), pa.string()): ["b", "a"],
    pa.date32(): [0, 2_932_896],
    pa.time32("ms"): [1],
    pa.time64("us"): [1, 2],
    pa.duration("ns"): [-1, 10**18 + 1],
    pa.duration("ms"): [1],
    pa.timestamp("ms"): [1, 253_402_214_400_000],
    pa.timestamp("us", "UTC"): [1, 2],
    pa.timestamp("ns", "Europe/Berlin"): [1, 10**18 + 1],
}


def random_type(random: Random, depth: int) -> pa.DataType:
    if not depth:
        return random.choice([*LEAVES])
    inner, other = random_type(random, depth - 1), random_type(random, 0)
    lists = [pa.list_(inner), pa.large_list(inner), pa.list_(inner, 2)]
    return random.choice([*lists, pa.struct({"a": inner, "b": other}), pa.map_(pa.string(), inner)])


def random_value(random: Random, kind: pa.DataType, nulls: float) -> Any:
    if random.random() < nulls:
        return None
    if kind in LEAVES:
        return random.choice(LEAVES[kind])
    if pa.types.is_struct(kind):
        return {each.name: random_value(random, each.type, nulls) for each in kind}
    items = range(getattr(kind, "list_size", random.randrange(3)))
    if pa.types.is_map(kind):
        return [(str(at), random_value(random, kind.item_type, nulls)) for at in items]
    return [random_value(random, kind.value_type, nulls) for _ in items]


def random_table(random: Random) -> pa.Table:
    """Six rows, as a job reads them from Parquet."""
    kind, nulls = random_type(random, random.randrange(4)), random.choice([0, 0.3])
    column = pa.array([random_value(random, kind, nulls) for _ in range(6)], kind)
    if has_unreadable_nulls(column):
        return random_table(random)
    field = pa.field("x", kind, bool(nulls or column.null_count), {"unit": "m"})
    schema = pa.schema([field], {"huggingface": "{}"})
    pq.write_table(pa.table([column], schema=schema), sink := io.BytesIO())
    return pq.read_table(sink)


def check_identity(seed: int, batch_format: BatchFormat) -> None:
    table = random_table(random := Random(seed))
    cut, is_writable = random.randrange(1, 6), random.random() < 0.5
    results = [
        from_batch(to_batch(rows, batch_format, is_writable=is_writable), rows)
        for rows in (table[:cut], table[cut:])
    ]
    found = stored(*results)
    assert found.schema == table.schema and encode_rows(found) == encode_rows(table), seed
    assert found.schema.metadata[b"huggingface"] == b"{}", seed
    assert found.field("x").metadata[b"unit"] == b"m", seed


@pytest.mark.sampled(1)
@pytest.mark.parametrize("batch_format", get_args(BatchFormat))
@pytest.mark.slow
def test_the_identity_function_returns_any_table_unchanged(batch_format: BatchFormat) -> None:
    for seed in range(150):
        check_identity(seed, batch_format)


PRICES = pa.table(
    {
        "price": [2.0, None, 4.0],
        "fee": pa.array([Decimal("1.5"), None, Decimal(20)], pa.decimal128(18, 2)),
        "seen": pa.array([[1], [], [2, None]], pa.list_(pa.timestamp("ns", "Asia/Tokyo"))),
    }
)


@pytest.mark.parametrize("batch_format", ["numpy", "pandas"])
@pytest.mark.parametrize("rows", [[1], [2, 1, 0], [0, 0, 1, 1]])
def test_rows_may_be_filtered_sorted_and_repeated(
    batch_format: BatchFormat, rows: list[int]
) -> None:
    result = {name: values[rows] for name, values in to_batch(PRICES, batch_format).items()}
    assert from_batch(result, PRICES) == PRICES.take(rows)


@pytest.mark.parametrize("batch_format", ["numpy", "pandas"])
@pytest.mark.parametrize("rows", [[0, 1, 2], [2, 1]])
def test_a_renamed_column_keeps_its_nulls(batch_format: BatchFormat, rows: list[int]) -> None:
    given = pa.table({"a": [0.5, None, 1.5], "b": [1, None, 3], "c": [[0.5], [None, 1.0], []]})
    batch = to_batch(given, batch_format)
    for names in ("xyz", "bca"):
        result = {new: batch[old][rows] for new, old in zip(names, "abc", strict=True)}
        assert from_batch(result, given) == given.take(rows).rename_columns([*names])


@pytest.mark.parametrize("values", [[2.0, np.nan, 5.0], [np.nan] * 3])
def test_a_computed_nan_is_not_null(values: list[float]) -> None:
    assert not from_batch({"x": np.array(values)}, PRICES)["x"].null_count


def test_only_columns_that_keep_their_types_keep_their_features() -> None:
    label = {"_type": "ClassLabel", "names": ["moss", "fern"]}
    entry = json.dumps({"info": {"features": dict.fromkeys("abc", label)}})
    given = pa.table({name: [0, 1] for name in "abc"}, metadata={"huggingface": entry})
    for results in (
        [{"a": [0, 1], "b": ["moss", "fern"]}],
        [given.set_column(1, "b", [["moss", "fern"]]).select(["a", "b"])],
        [given, {"a": [None], "b": [0.5]}],
    ):
        found = stored(*results, given=given).schema.metadata[b"huggingface"]
        assert json.loads(found) == {"info": {"features": {"a": label}}}


def test_a_filter_takes_the_right_rows_from_a_slice_of_matrices() -> None:
    matrices = pa.array(
        np.arange(16).reshape(4, 2, 2).tolist(), pa.list_(pa.list_(pa.int8(), 2), 2)
    )
    given = pa.table({"x": matrices})[1:]
    assert from_batch({"x": to_batch(given, "numpy")["x"][:2]}, given) == given[:2]


def test_a_column_that_is_json_in_one_result_is_json_in_all() -> None:
    mixed = pa.table([['"a"', "[1]"]], schema=pa.schema([json_field("x")]))
    found = stored({"x": ["b"]}, mixed, {"x": [2, None]})
    assert to_batch(found, "numpy")["x"].tolist() == ["b", "a", [1], 2, None]


def test_objects_without_keys_can_be_passed_on() -> None:
    given = pa.table({"x": [{}]})
    assert len(stored(to_batch(given, "numpy"), given=given)) == 1


def test_a_change_in_place_is_not_undone() -> None:
    batch = to_batch(PRICES, "numpy", is_writable=True)
    batch["price"][1], batch["fee"][0] = 0, Decimal("0.125")
    found = from_batch(batch, PRICES).to_pydict()
    assert found["price"] == [2, 0, 4] and found["fee"] == [Decimal("0.125"), None, 20]


def test_a_job_of_an_earlier_release_keeps_its_types_but_gets_its_nulls() -> None:
    found = from_batch(to_batch(PRICES, "numpy"), PRICES, keeps_columns=False)
    assert found.schema.types[1:] == [pa.decimal128(4, 2), pa.list_(pa.timestamp("ns"))]
    assert found["price"] == PRICES["price"]


def test_metadata_stays_only_if_it_is_true_for_all_rows() -> None:
    shared = {"source": "shop", "org.apache.spark.sql.parquet.row.metadata": "{}", "pandas": "{}"}
    tables = [pa.table({"x": [0]}, metadata=shared | {"labels": each}) for each in "ab"]
    metadata = stored(*tables, {"x": []}).schema.metadata
    assert [key for key in metadata if not key.startswith(b"raycons")] == [b"source"]
