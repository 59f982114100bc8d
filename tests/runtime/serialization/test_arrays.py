"""The rows of an array come back as from their own pickles."""

import pickle
import tracemalloc
from typing import Any

import numpy
import pytest

from raycons.runtime.serialization.arrays import RowLoader, dumps_rows
from raycons.runtime.serialization.pickles import dumps, loads

CUBE = numpy.arange(24).reshape(2, 3, 4)


@pytest.mark.parametrize(
    "array",
    [
        *(CUBE.astype(dtype) for dtype in ("?", "u1", "i8", "f2", "f4", ">f8", "c16", "g")),
        CUBE[:, ::-1, 1],
        CUBE.T,
        CUBE[:1, :1, 0],
        numpy.broadcast_to(CUBE[0, 0], (3, 4)),
        numpy.ones((2, 70_000), "u1"),
    ],
)
def test_each_row_keeps_its_numbers_its_type_and_its_shape(array: Any) -> None:
    pickles = dumps_rows(array)
    assert pickles is not None
    for row, pickled in zip(array, pickles, strict=True):
        found = pickle.loads(pickled)
        numpy.testing.assert_array_equal(found, row, strict=True)
        assert found.flags.writeable and found.flags.aligned
        assert len(pickled) < len(dumps(row))
    loader = RowLoader(b"=")
    for row, data in zip([*array] * 2, [*(dumps_rows(array, b"=") or ())] * 2, strict=True):
        found = loader.load(data)
        numpy.testing.assert_array_equal(found, row, strict=True)
        assert found.flags.writeable and found.flags.aligned
        found[...] = 0  # which changes no later row


def test_rows_of_one_length_keep_their_own_forms() -> None:
    arrays, loader = [CUBE, CUBE.astype("f8"), CUBE.reshape(2, 4, 3), CUBE], RowLoader()
    for array in arrays:
        rows = [*map(loader.load, dumps_rows(array) or ())]
        numpy.testing.assert_array_equal(rows, array, strict=True)
        assert rows[1].base is None


def test_a_row_is_copied_once_on_each_side() -> None:
    array, loader = numpy.ones((2, 1 << 20), "u1"), RowLoader(b"=")
    loader.load((dumps_rows(array, b"=") or [])[0])
    tracemalloc.start()
    try:
        pickles = dumps_rows(array[:1], b"=") or []
        assert tracemalloc.get_traced_memory()[1] < 1.5 * array[0].nbytes
        loader.load(pickles[0])
        assert tracemalloc.get_traced_memory()[1] < 2.5 * array[0].nbytes
    finally:
        tracemalloc.stop()


def test_a_row_as_the_input_of_another_map_has_the_bytes_that_it_had_before() -> None:
    first, _ = dumps_rows(CUBE) or ()
    assert dumps(loads(first)) == dumps(CUBE[0])
    loader = RowLoader()
    assert [dumps(loader.load(first)) for _ in range(2)] == [dumps(CUBE[0])] * 2


@pytest.mark.parametrize(
    "value",
    [
        [[1], [2]],
        numpy.arange(3),
        numpy.empty((2, 0)),
        CUBE.astype(object),
        CUBE.astype(str),
        CUBE.astype("datetime64[s]"),
        CUBE.astype([("a", "i4")]),
        CUBE.astype(numpy.dtype("f4", metadata={"unit": "m"})),
        CUBE.astype("u2").view(("u2", [("low", "u1"), ("high", "u1")])),
        CUBE.transpose(0, 2, 1),  # its rows are in Fortran's order
        numpy.ma.masked_less(CUBE, 5),
    ],
)
def test_other_values_are_left_to_pickle(value: Any) -> None:
    assert dumps_rows(value) is None
