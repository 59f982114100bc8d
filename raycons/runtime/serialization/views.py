"""Pickles a view at its own size, where its library would pickle all the memory that it views.

The pickles name only the library's own functions, so any reader loads them. Other values keep their
bytes. Views of numpy need no help. The dictionary of an Arrow array and the categories of pandas
stay whole: they are part of the value, and give its codes their meaning.
"""

import functools
import pickle
import sys
from collections.abc import Callable
from typing import Any

_LIBRARIES = ("pyarrow", "torch", "pandas")


def may_exist() -> bool:
    """Whether this process has imported a library with such views."""
    return not sys.modules.keys().isdisjoint(_LIBRARIES)


def reduce_view(value: Any) -> Any:
    """As `Pickler.reducer_override`: NotImplemented unless the value is a view of more memory."""
    compact = _compactor(type(value))  # type: ignore[arg-type]
    copy = None if compact is None else compact(value)
    return NotImplemented if copy is None else copy.__reduce_ex__(pickle.HIGHEST_PROTOCOL)


class Pickler(pickle.Pickler):
    """The standard pickler, with `reduce_view`."""

    reducer_override = staticmethod(reduce_view)


@functools.lru_cache(maxsize=1024)
def _compactor(kind: type) -> Callable[[Any], Any] | None:
    names = [(str(each.__module__).partition(".")[0], each.__name__) for each in kind.__mro__]
    if ("pyarrow", "Array") in names:  # tables and chunked arrays are pickled as their arrays
        return _compact_array
    # A subclass may have state that a copy would lack.
    exact = {("torch", "Tensor"): _compact_tensor, ("pandas", "MultiIndex"): _compact_index}
    return exact.get(names[0])


def _compact_array(array: Any) -> Any:
    arrow = sys.modules["pyarrow"]
    try:
        size_bytes, kind = array.get_total_buffer_size(), str(array.type)
        if "string_view" in kind or "binary_view" in kind:
            copy = arrow.concat_arrays([array]).cast(_without_views(array.type)).cast(array.type)
        elif "list_view" not in kind and size_bytes <= array.nbytes + 64:  # buffers have padding
            return None
        elif "dense_union" in kind:
            copy = array.take(arrow.array(range(len(array)), arrow.int64()))
        else:
            copy = arrow.concat_arrays([array])
    except arrow.ArrowException:  # this version of pyarrow cannot copy this type
        return None
    return copy if copy.get_total_buffer_size() < size_bytes else None


def _without_views(kind: Any) -> Any:
    """The Arrow type whose strings lie in the array itself, and not in buffers that it shares."""
    arrow = sys.modules["pyarrow"]
    if kind in (arrow.string_view(), arrow.binary_view()):
        return arrow.large_binary()
    fields = map(kind.field, range(kind.num_fields))
    fields = (field.with_type(_without_views(field.type)) for field in fields)  # type: ignore[assignment]
    if arrow.types.is_struct(kind):
        return arrow.struct(fields)
    if arrow.types.is_list(kind) or arrow.types.is_large_list(kind):
        return arrow.large_list(*fields)
    return kind


def _compact_tensor(tensor: Any) -> Any:
    torch = sys.modules["torch"]
    if tensor.layout != torch.strided or tensor.is_nested or tensor.device.type == "meta":
        return None
    if tensor.untyped_storage().nbytes() <= tensor.numel() * tensor.element_size():
        return None
    copy = tensor.detach().clone().requires_grad_(tensor.requires_grad)
    vars(copy).update(vars(tensor))
    return copy


def _compact_index(index: Any) -> Any:
    """The index of some rows of a DataFrame has the labels of all."""
    has_unused = any(len(level) > len(index) for level in index.levels)
    return index.remove_unused_levels() if has_unused else None
