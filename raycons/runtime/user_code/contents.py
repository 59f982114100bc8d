"""Splits values into their content, for those that compare or hash them.

Pickle shows how a value lies in memory: the blocks of a DataFrame, the strides of an array, the
address of a tensor's storage. These differ between equal values. No library is imported here: a
program that has one of its values has imported it.
"""

import copyreg
import sys
from collections.abc import Iterator
from typing import Any

Parts = list[tuple[str, Any]]  # each with the expression that selects it, such as ".index"


def is_instance(value: object, module: str, *names: str) -> bool:
    """Whether the value has one of these classes of a library, which may not be installed."""
    library = sys.modules.get(module)
    return library is not None and any(
        issubclass(type(value), getattr(library, name, ()))
        for name in names  # loads no proxy
    )


def is_array(value: object) -> bool:
    """Whether this is a numpy array without Python objects, fields or a mask."""
    if not is_instance(value, "numpy", "ndarray"):
        return False
    array: Any = value
    return _is_plain(array) and array.dtype.kind not in "OT" and array.dtype.names is None


def array_bytes(array: Any) -> Any:
    """The bytes of the elements of an `is_array`, in a flat array; all NaNs are one."""
    numpy = sys.modules["numpy"]
    if array.dtype.kind == "f" and (missing := numpy.isnan(array)).any():
        array = numpy.where(missing, array.dtype.type("nan"), array)
    return numpy.ascontiguousarray(array).reshape(-1).view("uint8")


def library_parts(value: Any) -> Parts | None:
    """The content of a table, a column or a tensor; None for other values."""
    if is_instance(value, "numpy", "ndarray") and _is_plain(value):
        fields = [(f"[{name!r}]", value[name]) for name in value.dtype.names or ()]
        layout = [(".dtype", str(value.dtype)), (".shape", value.shape)]
        return layout + (fields or [("", value.tolist())])
    if is_instance(value, "pandas", "DataFrame", "Series", "Index"):
        return _pandas_parts(value)
    if is_instance(value, "torch", "Tensor"):
        return _tensor_parts(value)
    if is_instance(value, "pyarrow", "Table", "RecordBatch"):
        columns = zip(value.column_names, value.columns, strict=True)
        named = [(f"[{name!r}]", column) for name, column in columns]
        return [(".column_names", value.column_names), *named]
    if is_instance(value, "pyarrow", "Array", "ChunkedArray"):
        return [(".type", str(value.type)), ("", value.to_pylist())]
    if is_instance(value, "polars", "DataFrame"):
        return [(".columns", value.columns), *((f"[{each.name!r}]", each) for each in value)]
    if is_instance(value, "polars", "Series"):
        elements = value.to_physical() if value.dtype.is_temporal() else value  # keeps nanoseconds
        return [(".name", value.name), (".dtype", str(value.dtype)), ("", elements.to_list())]
    return None


def pickle_reduce(value: Any) -> list[Any]:
    """How pickle takes an object apart; see `object.__reduce__`."""
    reduce = copyreg.dispatch_table.get(type(value))
    parts = reduce(value) if reduce else value.__reduce_ex__(4)
    if isinstance(parts, str):
        return [parts]
    method: object = type(value).__reduce__
    if method in (set.__reduce__, frozenset.__reduce__):  # of a subclass
        return [parts[0], {*value}, *parts[2:]]  # instead of a list in any order
    # Lists and dictionaries that inherit from the built-in ones return iterators of their content.
    return [list(part) if isinstance(part, Iterator) else part for part in parts]


def _is_plain(array: Any) -> bool:
    numpy = sys.modules["numpy"]
    return type(array) in (numpy.ndarray, numpy.memmap, numpy.recarray)


def _pandas_parts(value: Any) -> Parts:
    if is_instance(value, "pandas", "Index"):
        return [(".names", list(value.names)), *_column_parts("", value)]
    # `_metadata` names the name of a Series, and the attributes that a subclass adds.
    added = [(f".{name.lstrip('_')}", getattr(value, name, None)) for name in value._metadata]
    parts = [*added, (".attrs", value.attrs), *_index_parts(".index", value.index)]
    if is_instance(value, "pandas", "Series"):
        return parts + _column_parts("", value)
    parts += _index_parts(".columns", value.columns)
    for name, column in value.items():
        parts += _column_parts(f"[{name!r}]", column)
    return parts


def _index_parts(label: str, index: Any) -> Parts:
    """Without its class: a RangeIndex equals the Index of the same numbers."""
    return [(label + inner, part) for inner, part in _pandas_parts(index)]


def _column_parts(label: str, column: Any) -> Parts:
    dtype = column.dtype
    parts: Parts = [(f"{label}.dtype", str(dtype))]
    if is_instance(dtype, "pandas", "CategoricalDtype"):
        parts.append((f"{label}.dtype.ordered", dtype.ordered))
        parts += _index_parts(f"{label}.dtype.categories", dtype.categories)
    is_native = is_instance(dtype, "numpy", "dtype") and dtype.kind != "O"
    return [*parts, (label, column.to_numpy() if is_native else column.tolist())]


def _tensor_parts(tensor: Any) -> Parts | None:
    torch = sys.modules["torch"]
    is_usual = type(tensor) in (torch.Tensor, torch.nn.Parameter)
    if not is_usual or tensor.is_meta or tensor.is_nested:
        return None
    parts: Parts = [
        (".dtype", str(tensor.dtype)),
        (".shape", tuple(tensor.shape)),
        (".layout", str(tensor.layout)),
        (".requires_grad", tensor.requires_grad),
    ]
    tensor = tensor.detach().cpu()
    if tensor.layout != torch.strided:
        sparse = tensor.to_sparse().coalesce()
        return [*parts, (".indices()", sparse.indices()), (".values()", sparse.values())]
    if tensor.is_quantized:
        tensor = tensor.dequantize()
    if tensor.is_floating_point() and tensor.element_size() < 4:
        tensor = tensor.float()  # numpy lacks most of these types
    has_numpy = "numpy" in sys.modules
    return [*parts, ("", tensor.numpy(force=True) if has_numpy else tensor.tolist())]
