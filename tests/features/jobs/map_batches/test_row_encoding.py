"""The digests of input rows depend on their values, and on nothing else."""

from datetime import date
from decimal import Decimal
from itertools import pairwise
from typing import Any

import pyarrow as pa
import pytest

from raycons.features.jobs.input_files.tables.shards import Rows
from raycons.features.jobs.map_batches.core.call_records import RowDigester
from raycons.features.jobs.map_batches.output.row_encoding import encode_rows

PAIR = pa.struct({"a": pa.string(), "b": pa.list_(pa.string())})
DISTINCT = {
    pa.bool_(): [True, None, False],
    pa.int16(): [0, None, 1, 256],
    pa.float64(): [0.0, float("nan"), None],
    pa.decimal128(9, 2): [Decimal(1), None, Decimal("0.01")],
    pa.date32(): [date(1970, 1, 1), None],
    pa.string(): ["", None, "a", "a\0", "größe"],
    pa.binary(2): [b"ab", None, b"\0\0"],
    pa.dictionary(pa.int8(), pa.string()): ["b", None, "a"],
    pa.list_(pa.int8()): [[], None, [None], [0], [0, None], [None, 0], [None, None]],
    pa.list_(pa.float32(), 2): [[1, 2], None, [None, 2], [2, None]],
    pa.list_(pa.string()): [["ab", ""], ["a", "b"], ["ab"], None, [""], []],
    pa.list_(pa.list_(pa.bool_())): [[[True], []], [[], [True]], [[]], [None], None, []],
    pa.list_(PAIR): [[{}], [None], [{"a": ""}], [{"b": [""]}], None, [{"a": ""}, {"b": []}]],
    pa.map_(pa.string(), pa.int8()): [[("a", 1)], None, [], [("a", None)], [("b", 1)]],
    PAIR: [{"a": "x"}, None, {}, {"b": ["x"]}],
}


def rows_of(**columns: Any) -> list[bytes]:
    data, offsets = encode_rows(pa.table(columns))
    return [bytes(data[first:end]) for first, end in pairwise(offsets)]


@pytest.mark.parametrize("kind", DISTINCT, ids=str)
def test_rows_are_equal_exactly_if_their_values_are(kind: pa.DataType) -> None:
    values = DISTINCT[kind]
    rows = rows_of(x=(array := pa.array(values, kind)))
    assert len({*rows}) == len(values)
    assert rows_of(x=pa.chunked_array([array[1:], array[:1]])) == [*rows[1:], rows[0]]
    for at, value in enumerate(values):
        assert rows_of(x=pa.array([value], kind)) == rows_of(x=array[at : at + 1]) == [rows[at]]


def test_the_layout_does_not_matter() -> None:
    hidden = pa.ListArray.from_arrays([0, 1, 2], ["a", "b"], mask=pa.array([True, False]))
    large = pa.array([None, ["b"]], pa.large_list(pa.large_string()))
    assert rows_of(x=hidden) == rows_of(x=large, absent=pa.nulls(2))


def test_names_types_and_shapes_matter() -> None:
    flat = pa.array([[1, 2]], pa.list_(pa.int8(), 2))
    kinds = [pa.fixed_shape_tensor(pa.int8(), shape) for shape in ([1, 2], [2, 1])]
    arrays = [[0], [0.0], [""], [b""], *(pa.ExtensionArray.from_storage(k, flat) for k in kinds)]
    assert len({rows_of(**{name: each})[0] for name in "xy" for each in arrays}) == 12


def test_stored_digests_stay_valid() -> None:
    columns = [pa.array(values[:2], kind) for kind, values in DISTINCT.items()]
    table = pa.table(columns, [*map(str, range(len(columns)))])
    digester = RowDigester(encode_rows)
    (whole,) = digester.digest([Rows(0, table)])
    assert digester.digest([Rows(0, table[:1]), Rows(1, table[1:])]) == [whole]
    rows = [Rows(at, table[at : at + 1]) for at in range(len(table))]
    alone = [digester.digest([each]) for each in rows]
    for _ in digester.watch([Rows(0, table[:1]), Rows(1, table[1:])]):
        assert [digester.digest([each]) for each in rows] == alone
    assert whole.digest[:16].hex() == "e0458923fc89de3fa40ab9ee2318131f"
