"""A function gets its rows as from Ray Data, and what it returns reaches a file."""

import io
import pickle
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pydantic
import pytest
from msgspec.structs import replace

from raycons.errors import GiveUp
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.map_batches.core.contract import Computed, SchemaConflict
from raycons.features.jobs.map_batches.core.format import Failure, Footer, Round
from raycons.features.jobs.map_batches.output import nested_types
from raycons.features.jobs.map_batches.output.parquet import ParquetCodec, as_stored
from raycons.features.jobs.map_batches.running.calls import CallOptions
from raycons.features.jobs.map_batches.running.conversion import BatchFormat, from_batch, to_batch
from raycons.features.jobs.map_batches.running.ray_tensors import with_arrow_tensors
from raycons.features.jobs.maps.provenance import CodeVersion

FOOTER = Footer(File("/a", 1, "1"), 0, 1, (), (), (), Round(CodeVersion("a")))
NO_ROWS = pa.table({})
TABLE = pa.table(
    {
        "int": [1, 2],
        "gaps": [2**62 + 1, None],
        "float": [0.5, 1.5],
        "flag": [True, None],
        "text": ["a", None],
        "bytes": [b"a\0", b""],
        "list": [[1], [2, 3]],
        "struct": [{"a": 1}, {"a": 2}],
        "day": [date(2026, 1, 2), None],
        "time": [datetime(2026, 1, 2, 3, tzinfo=UTC), None],
        "money": [Decimal("1.50"), None],
        "category": pa.array(["x", None]).dictionary_encode(),
        "vector": pa.array([[1.0, 2.0], [3.0, 4.0]], pa.list_(pa.float32(), 2)),
    }
)


def stored(*results: Any, given: pa.Table = NO_ROWS) -> pa.Table:
    """What a reader finds in a file with the results of some calls."""
    codec, sink, tables = ParquetCodec(), io.BytesIO(), [from_batch(it, given) for it in results]
    schema = codec.unify([], tables)
    codec.write(sink, (), Computed(tables), schema, FOOTER)
    assert codec.describe(sink, "") == (FOOTER, schema)
    return pq.read_table(sink)


@pytest.mark.parametrize("batch_format", ["numpy", "pandas", "pyarrow"])
def test_columns_that_are_passed_on_keep_their_values(batch_format: BatchFormat) -> None:
    rows = [TABLE.slice(0, 1), TABLE.slice(1), pa.concat_tables([TABLE, TABLE]).slice(1, 2)]
    for given in rows:
        assert stored(to_batch(given, batch_format), given=given).to_pylist() == given.to_pylist()


@pytest.mark.parametrize("batch_format", ["numpy", "pandas"])
@pytest.mark.parametrize(
    "column",
    [
        pa.array([[("a", 1)], None, []], pa.map_(pa.string(), pa.int8())),
        pa.array([{"id": 2**60 + 1}, None, {"id": None}]),
        pa.array([[{"id": 2**60 + 1}, {"id": None}], None, []]),
        pa.array([[2**60 + 1, None], [2**60 + 3], [None], None, []]),
        pa.array([[2**60 + 1, None], [1, 2]], pa.list_(pa.int64(), 2)),
        pa.array([{"ids": [[2**60 + 1, None]], "p": [0.5]}, None]),
        pa.array([[("a", 2**60 + 1), ("b", None)]], pa.map_(pa.string(), pa.int64())),
    ],
)
def test_maps_and_nested_ids_keep_their_values(batch_format: BatchFormat, column: Any) -> None:
    given = pa.table({"x": column})
    assert stored(to_batch(given, batch_format), given=given).to_pylist() == given.to_pylist()


@pytest.mark.slow
@pytest.mark.parametrize("batch_format", ["numpy", "pandas"])
@pytest.mark.parametrize("rows", [[0, 2], [1, 0, 2], [1, 1], [2]])
@pytest.mark.parametrize(
    "column",
    [
        pa.array([2**60 + 1, 2**60 + 2, None]),
        pa.array([-(2**53) - 1, 1, None]),
        pa.array([2**63 + 1, 1, None], pa.uint64()),
        pa.array([1, 2, None], pa.timestamp("us", "Europe/Berlin")),
    ],
)
def test_rows_that_are_filtered_or_sorted_keep_their_ids_and_zones(
    batch_format: BatchFormat, rows: list[int], column: Any
) -> None:
    given = pa.table({"x": column})
    values = to_batch(given, batch_format)["x"]
    found = stored({"x": values}, {"x": values[rows]}, given=given)
    assert found == given.take([0, 1, 2, *rows])


def test_the_categories_of_all_calls_may_outnumber_those_of_one() -> None:
    labels = [f"label {number}" for number in range(200)]
    calls = [{"x": pd.Series(some, dtype="category")} for some in (labels[:100], labels[100:])]
    assert stored(*calls).to_pandas()["x"].tolist() == labels


def test_masks_are_tensors_too() -> None:
    masks = np.arange(12).reshape(3, 2, 2) % 5 == 0
    assert np.array_equal(to_batch(stored({"x": masks})[1:], "numpy")["x"], masks[1:])


@pytest.mark.slow
def test_a_file_with_many_failed_rows_can_be_read() -> None:
    failures = tuple(Failure(at, "ValueError: " + "no " * 150) for at in range(30_000))
    codec, sink, footer = ParquetCodec(), io.BytesIO(), replace(FOOTER, failures=failures)
    codec.write(sink, (), Computed(), b"", footer)
    pq.read_table(sink, thrift_string_size_limit=1_000_000)  # a hundredth of the default
    assert codec.describe(sink, "") == (footer, b"")


@pytest.mark.slow
def test_numpy_batches_are_those_of_ray_data() -> None:
    from ray.data.block import BlockAccessor

    # Ours are a matrix, keep their gaps, and are not rounded.
    table = TABLE.drop_columns(["vector", "category", "gaps"]).append_column("small", [[1, None]])
    theirs, ours = BlockAccessor.for_block(table).to_batch_format("numpy"), to_batch(table, "numpy")
    assert repr(ours) == repr(theirs)


@pytest.mark.parametrize("batch_format", ["numpy", "pandas"])
def test_a_call_cannot_change_the_rows_of_the_next(batch_format: BatchFormat) -> None:
    table = stored({"vector": np.ones((2, 3)), "tensor": np.ones((2, 2, 2))})
    table = table.append_column("list", [[[1.0], [1.0, 1.0]]])
    before = table.to_pylist()
    for name in table.column_names:
        with pytest.raises(ValueError, match="read-only"):
            to_batch(table, batch_format)[name][0][0] = 0
        to_batch(table, batch_format, is_writable=True)[name][0][0] = 0
    assert table.to_pylist() == before


def test_the_pickled_shape_of_an_older_ray_data_is_read() -> None:
    named = {"ARROW:extension:name": "ray.data.arrow_tensor"}
    metadata = named | {"ARROW:extension:metadata": pickle.dumps((2, 300))}
    schema = pa.schema([pa.field("x", pa.list_(pa.int8()), metadata=metadata)])
    table = with_arrow_tensors(pa.table([[[0] * 600]], schema=schema))
    assert to_batch(table, "numpy")["x"].shape == (1, 2, 300)


class Tensor:
    """As PyTorch's."""

    def __init__(self, values: Any, *, is_on_gpu: bool = True) -> None:
        self._values, self._is_on_gpu = values, is_on_gpu

    def detach(self) -> Tensor:
        return self

    def cpu(self) -> Tensor:
        return Tensor(self._values, is_on_gpu=False)

    def __array__(self, *_: Any, **__: Any) -> Any:
        assert not self._is_on_gpu
        return np.array(self._values)


class BrainFloats(Tensor):
    dtype = "torch.bfloat16"

    def cpu(self) -> Tensor:
        return self  # which numpy refuses

    def float(self) -> Tensor:
        return super().cpu()


class Entity(pydantic.BaseModel):
    name: str


class Label(pydantic.BaseModel):
    entities: list[Entity]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("columns", "values"),
    [
        ([np.array(["a", "bc"])], ["a", "bc"]),
        ([np.array(["a\0b"])], ["a\0b"]),
        ([np.array([b"\0a", b"a\0b"])], [b"\0a", b"a\0b"]),
        ([np.array([[b"a\0b"]])], [[b"a\0b"]]),
        ([[np.array(["2026-01-02"], "M8[D]")]], [[date(2026, 1, 2)]]),
        ([np.arange(4).reshape(2, 2).T], [[0, 2], [1, 3]]),
        ([np.ones((1, 1)), np.ones((1, 2))], [[1], [1, 1]]),
        ([np.ones((1, 1, 1)), np.ones((1, 2, 1))], [[[1]], [[1], [1]]]),
        ([[np.ones((1, 2)), None, np.ones((2, 1))]], [[[1, 1]], None, [[1], [1]]]),
        ([Tensor([[1, 2]]), [Tensor([3, 4])]], [[1, 2], [3, 4]]),
        ([[Tensor(1.5)]], [1.5]),
        ([BrainFloats([[0.5]]), [BrainFloats([1.5])]], [[0.5], [1.5]]),
        ([[1], [2**64 - 1, None], pd.Series([2**63]), [2]], [1, 2**64 - 1, None, 2**63, 2]),
        ([[{"n": -1, "h": [h]}] for h in (1, 2**63)], [{"n": -1, "h": [h]} for h in (1, 2**63)]),
        ([np.array([1], "uint64"), [-1]], [1, -1]),
        ([[Label(entities=[Entity(name="a")]), None]], [{"entities": [{"name": "a"}]}, None]),
        ([pa.array([[]], pa.list_(pa.int8(), 0))], [[]]),
        ([pa.nulls(1).dictionary_encode()], [None]),
        ([pd.Series([np.ones(1), None]), pd.Series([None])], [[1], None, None]),
        ([pd.Series([np.nan]), ["a"]], [None, "a"]),
        ([np.array([np.nan], object), ["a", np.nan]], [None, "a", None]),
        ([np.ma.array([1, 2], mask=[False, True])], [1, None]),
        ([[[{"a": None, "b": b}] * 3] for b in (1, 1.0)], [[{"a": None, "b": 1}] * 3] * 2),
        ([[1], [0.5], np.array([])], [1, 0.5]),
        ([[[]], [["a"]]], [[], ["a"]]),
        ([[{"a": 1}], [{"b": "b"}]], [{"a": 1, "b": None}, {"a": None, "b": "b"}]),
        ([[{}, {"a": 1}]], [{"a": None}, {"a": 1}]),
        ([[{}], [{"a": {}, "b": 1}]], [None, {"a": None, "b": 1}]),
        ([[{"boxes": np.ones((1, 2)), "p": Tensor(0.5)}]], [{"boxes": [[1, 1]], "p": 0.5}]),
        ([[[np.ones((1, 1))]]], [[[[1]]]]),
        ([[np.array([])], [np.array([]), np.array(["a"])]], [[], [], ["a"]]),
        ([[Path("/a"), None], pd.Series([Path("b")])], ["/a", None, "b"]),
        ([[{"files": [Path("a")]}]], [{"files": ["a"]}]),
        ([pd.cut(pd.Series([1]), [0, 2])], [{"left": 0, "right": 2}]),
        ([pa.array(["a"]).dictionary_encode(), ("b",)], ["a", "b"]),
    ],
)
def test_the_columns_of_several_calls_reach_one_file(columns: list[Any], values: list[Any]) -> None:
    assert stored(*({"x": each} for each in columns))["x"].to_pylist() == values


@pytest.mark.parametrize(
    ("result", "words"),
    [
        (None, "must return or yield a dict of columns.*it returned None"),
        ([{"a": 1}], "must return or yield a dict of columns"),
        (np.ones(2), "must return or yield a dict of columns"),
        ({"a": "text"}, "the column 'a' of the result must be a list or an array"),
        ({"a": np.float32(1)}, "the column 'a' of the result must be a list or an array"),
        ({"a": [1], "b": [1, 2]}, "must have the same length; they have {'a': 1, 'b': 2}"),
        ({"a": [object()]}, "the column 'a' of the result cannot be stored"),
        ({"a": [-1, 2**63]}, "the column 'a' .* fit neither int64 nor uint64"),
        (pd.DataFrame([[1, 2]], columns=["a", "a"]), "two columns with the same name"),
    ],
)
def test_a_result_of_the_wrong_kind_is_explained(result: Any, words: str) -> None:
    with pytest.raises(GiveUp, match=words):
        from_batch(result, NO_ROWS)


VECTOR = pa.list_(pa.float64(), 2)


@pytest.mark.parametrize("gap", [{"x": [None]}, {"other": [1]}])
@pytest.mark.parametrize(
    ("column", "value"),
    [
        (np.ones((1, 2)), [1, 1]),
        (np.ones((1, 2, 1)), [[1], [1]]),
        (pa.array([{"v": [1, 1]}], pa.struct({"v": VECTOR})), {"v": [1, 1]}),
    ],
)
def test_vectors_with_gaps_become_lists_which_any_pyarrow_reads(
    column: Any, value: Any, gap: Any
) -> None:
    found = stored(gap, {"x": column}, gap)["x"]
    assert found.to_pylist() == [None, value, None] and "fixed" not in str(found.type)
    assert "fixed" in str(stored({"x": []}, {"x": column}, {"y": []}, {})["x"].type)


def test_the_check_of_pyarrow_uses_none_of_its_threads() -> None:
    """One that prefetches releases Python's bytes later, perhaps while the program exits."""
    with mock.patch.object(pq, "ParquetFile") as opened:
        nested_types._reads_null_vectors.__wrapped__()
    assert opened.call_args.kwargs == {"pre_buffer": False}


def test_an_older_pyarrow_writes_no_null_vector(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "raycons.features.jobs.map_batches.output.nested_types._reads_null_vectors", lambda: False
    )
    assert stored({"x": pa.array([None, [1, 2]], VECTOR)})["x"].type == pa.list_(pa.float64())
    with pytest.raises(SchemaConflict, match="missing vector in the column 'x'"):
        cast(None, VECTOR)


def cast(value: Any, kind: Any, **options: bool) -> Any:
    calls = CallOptions(schema=as_stored(pa.schema({"x": kind})))
    return calls.table_of({"x": [value]}, NO_ROWS, **options)["x"][0].as_py()


@pytest.mark.parametrize(
    ("value", "kind", "expected"),
    [
        (datetime(2026, 1, 2, 3, tzinfo=UTC), "date32", date(2026, 1, 2)),
        (0.3, "bool", True),
        (1e300, "float32", np.inf),
        ([{"a": 1, "b": 2}], pa.list_(pa.struct({"a": pa.int8()})), [{"a": 1}]),
    ],
)
def test_a_cast_to_the_schema_warns_of_what_it_drops(value: Any, kind: Any, expected: Any) -> None:
    with pytest.warns(RuntimeWarning, match=r"column 'x' .* loses values"):
        assert cast(value, kind) == cast(value, kind, keeps_columns=False) == expected


@pytest.mark.filterwarnings("error")
def test_a_cast_to_the_schema_rounds_floats_and_parses_text() -> None:
    assert cast([0.1], pa.list_(pa.float32(), 1)) == [np.float32(0.1)]
    assert cast(1 / 3, pa.decimal128(9, 2)) == Decimal("0.33") and cast("1.50", "float64") == 1.5


def test_only_vectors_that_do_not_shrink_are_stored_without_compression() -> None:
    dense = np.random.default_rng(0).random((50, 64), "float32")
    columns = {"dense": dense, "ragged": [*dense], "sparse": dense * (dense > 0.95)}
    table = from_batch(columns | {"labels": [{"a": ["x"]}] * 50}, NO_ROWS)
    codec, sink = ParquetCodec(), io.BytesIO()
    codec.write(sink, (), Computed([table]), codec.unify([], [table]), FOOTER)
    group = pq.read_metadata(sink).row_group(0)
    found = [group.column(at).compression for at in range(group.num_columns)]
    assert found == ["UNCOMPRESSED", "UNCOMPRESSED", "SNAPPY", "SNAPPY"]
