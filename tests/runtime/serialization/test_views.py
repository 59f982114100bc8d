"""A view is pickled at its own size, and everything else in the bytes that it always had."""

import pickle
from collections.abc import Callable
from typing import Any

import numpy
import pandas
import pyarrow as pa
import pytest

from raycons.features.jobs.maps.inputs.equality import is_same
from raycons.runtime.serialization.pickles import dumps, dumps_local, dumps_with_references, loads

ROWS = 5000
TEXTS = [f"{number:0100}" if number % 7 else None for number in range(ROWS)]
NUMBERS = pa.array(range(ROWS), pa.int32())
ZEROS = pa.array([0] * ROWS, pa.int8())
LISTS = [[each] for each in TEXTS]
ARRAYS = {
    "numbers": NUMBERS,
    "texts": pa.array(TEXTS),
    "string views": pa.array(TEXTS, pa.string_view()),
    "lists": pa.array(LISTS),
    "list views": pa.array(LISTS, pa.list_view(pa.string())),
    "lists of string views": pa.array(LISTS, pa.list_(pa.string_view())),
    "structs": pa.array([{"text": each} for each in TEXTS]),
    "structs of views": pa.StructArray.from_arrays([pa.array(TEXTS, pa.string_view())], ["text"]),
    "maps": pa.array([[(1, each)] for each in TEXTS], pa.map_(pa.int8(), pa.string())),
    "categories": pa.array(["b", "a"] * (ROWS // 2)).dictionary_encode(),
    "tensors": pa.FixedShapeTensorArray.from_numpy_ndarray(numpy.ones((ROWS, 2, 2))),
    "runs": pa.RunEndEncodedArray.from_arrays(pa.array(range(1, ROWS + 1)), pa.array(TEXTS)),
    "dense unions": pa.UnionArray.from_dense(ZEROS, NUMBERS, [pa.array(TEXTS)]),
    "sparse unions": pa.UnionArray.from_sparse(ZEROS, [pa.array(TEXTS)]),
}
HOLDERS: dict[str, Callable[[Any], Any]] = {
    "array": lambda array: array,
    "chunks": lambda array: pa.chunked_array([array, array]),
    "batch": lambda array: pa.record_batch({"a": array}),
    "table": lambda array: pa.table({"a": array}, metadata={"of": "test"}),
}
SMALL_BYTES = 6000


@pytest.mark.parametrize("kind", ARRAYS)
def test_a_slice_of_arrow_has_its_own_size(kind: str) -> None:
    for hold in HOLDERS.values():
        for first in (0, 103):
            view = hold(ARRAYS[kind]).slice(first, 20)
            pickled = dumps(view)
            assert len(pickled) < SMALL_BYTES < len(pickle.dumps(view))
            assert pickle.loads(pickled).equals(view)
            # So an input that was stored with its whole table does not count as changed.
            assert is_same(loads(pickle.dumps(view)), loads(pickled))


@pytest.mark.parametrize("encode", [dumps, dumps_local, dumps_with_references])
def test_a_slice_is_found_inside_any_value(encode: Callable[[Any], bytes]) -> None:
    view = pa.table({"a": ARRAYS["texts"]}).slice(9, 3)
    for value in ({"rows": [view, view]}, {"rows": [view, view], "by value": lambda: 1}):
        pickled = encode(value)
        one, other = loads(pickled)["rows"]
        assert len(pickled) < SMALL_BYTES and one is other and one.equals(view)


def test_views_of_pandas_and_numpy_have_their_own_size() -> None:
    frame = pandas.DataFrame({"text": map(str, TEXTS), "number": range(ROWS), "more": 1.5})
    frames = [
        frame,
        frame.set_index(["text", "number"]),
        frame.convert_dtypes(dtype_backend="pyarrow"),
    ]
    for view in [*(each.iloc[100:120] for each in frames), numpy.ones((ROWS, 8))[5:25, ::2]]:
        pickled = dumps(view)
        assert len(pickled) < SMALL_BYTES
        assert is_same(loads(pickle.dumps(view)), loads(pickled))


def test_a_view_of_a_tensor_has_its_own_size() -> None:
    torch = pytest.importorskip("torch")
    whole = torch.arange(ROWS * 8.0).reshape(ROWS, 8)
    learning = whole.clone().requires_grad_()[7]
    learning.label = "seven"
    for view in (whole[3], whole[10:20, ::2].T, whole[4, 4], whole[1].expand(3, 8), learning):
        pickled = dumps(view)
        assert len(pickled) < SMALL_BYTES < len(pickle.dumps(view))
        assert is_same(view, loads(pickled)) and vars(loads(pickled)) == vars(view)
    assert loads(dumps(whole.to_sparse())).is_sparse


def test_other_values_keep_their_bytes() -> None:
    """Their digests are stored."""
    whole = pa.table({name: ARRAYS[name] for name in ("numbers", "texts", "lists", "categories")})
    for value in (whole, [b"x" * 200_000, TEXTS], {"a": numpy.ones(50_000)}, (1, "a"), ()):
        assert dumps(value) == pickle.dumps(value, pickle.HIGHEST_PROTOCOL)
