"""Finds a common Arrow schema for results whose schemas differ, and converts results to it."""

import json
import warnings
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from raycons.features.jobs.input_files.tables import json_values
from raycons.features.jobs.input_files.tables.columns import has_null
from raycons.features.jobs.map_batches.core.contract import SchemaConflict
from raycons.features.jobs.map_batches.output.nested_types import (
    children,
    has_unreadable_nulls,
    map_children,
    storable,
    walk,
    with_variable_lists,
)
from raycons.features.jobs.map_batches.output.row_encoding import encode_rows, plain

# Metadata for what the types alone do not show.
NO_ROWS = {b"raycons.empty": b"true"}  # of a schema: its null columns add no nulls
_UNSIGNED = b"raycons.unsigned"  # of a field: it has integers that do not fit int64

_ADVICE = (
    'return one type, or pass schema=; if you edited the function, pass if_changed="redo" to '
    "recompute the earlier rows"
)
_FEATURES = b"huggingface"  # of a schema: Hugging Face's description of each column


def unify(schemas: Iterable[pa.Schema]) -> pa.Schema:
    """The columns of all, in the order of their appearance, each with a type that holds all.

    >>> unify([pa.schema({"a": pa.null(), "b": pa.int32()}), pa.schema({"b": pa.int64()})]).types
    [DataType(null), DataType(int64)]
    """
    fields: dict[str, list[pa.Field]] = {}
    with_rows = []
    for schema in schemas:
        if has_rows := schema.metadata != NO_ROWS:
            with_rows.append(schema)
        for field in schema:
            fields.setdefault(field.name, []).extend([field] if has_rows else [])
    for name, found in fields.items():
        if len(found) < max(len(with_rows), 1):
            found.append(pa.field(name, pa.null()))
    metadata = _shared_features(with_rows) | _shared_metadata(with_rows) if with_rows else NO_ROWS
    return pa.schema(map(_common_field, fields.values()), metadata or None)


def inferred_field(name: str, column: pa.Array | pa.ChunkedArray) -> pa.Field:
    """Return the field for a column whose type may depend on the values of one call."""
    is_unsigned = "uint64" in str(column.type) and any(
        each.type == pa.uint64() and (pc.max(each).as_py() or 0) >> 63 for each in walk(column)
    )
    return pa.field(name, column.type, metadata={_UNSIGNED: b"true"} if is_unsigned else None)


def readable(table: pa.Table) -> pa.Table:
    """Return the table with lists in place of the vectors that could not be read back."""
    for at, column in enumerate(table.columns):
        if has_unreadable_nulls(column):
            field = table.field(at).with_type(with_variable_lists(column.type))
            table = table.set_column(at, field, _column(table, field))
    return table


def conform(table: pa.Table, schema: pa.Schema) -> pa.Table:
    """The table with this schema; raises SchemaConflict if a column cannot be cast."""
    if not table.schema.equals(schema) or any(map(json_values.is_json, schema)):
        names = set(schema.names)
        others = [name for name in table.column_names if name not in names]
        if extra := [name for name in others if table[name].null_count < len(table)]:
            raise SchemaConflict(f"the results have a column {extra[0]!r}, which schema= lacks")
        table = pa.table([_column(table, field) for field in schema], schema=schema)
    for name, column in zip(schema.names, table.columns, strict=True):
        if has_unreadable_nulls(column):
            raise SchemaConflict(
                f"pyarrow {pa.__version__} cannot read a missing vector in the column {name!r}: "
                f"upgrade it, or specify the type {with_variable_lists(column.type)} in schema="
            )
    return table


def conform_losslessly(table: pa.Table, schema: pa.Schema) -> pa.Table:
    """As `conform`, but raise SchemaConflict where Arrow would silently drop a part of a value."""
    conformed = conform(table, schema)
    for loss in _losses(table, conformed, may_round=False):
        raise SchemaConflict(loss)
    return conformed


def conform_and_warn(table: pa.Table, schema: pa.Schema) -> pa.Table:
    """As `conform`, but warn of each loss, except from rounding a number or parsing text."""
    conformed = conform(table, schema)
    for loss in _losses(table, conformed, may_round=True):
        warnings.warn(f"schema=: {loss}", RuntimeWarning, stacklevel=1)
    return conformed


def _losses(table: pa.Table, conformed: pa.Table, *, may_round: bool) -> Iterator[str]:
    for name in filter(set(conformed.column_names).__contains__, table.column_names):
        before, after = table[name], conformed[name]
        if before.type != after.type and not _keeps_values(
            before.combine_chunks(), after.combine_chunks(), may_round
        ):
            yield f"casting the column {name!r} from {before.type} to {after.type} loses values"


def _keeps_values(before: pa.Array, after: pa.Array, may_round: bool) -> bool:
    before, after = plain(before), plain(after)
    if before.type == after.type or before.null_count == len(before):
        return True
    if isinstance(before, pa.StructArray) and isinstance(after, pa.StructArray):
        kept = dict(zip((each.name for each in after.type), after.flatten(), strict=True))
        return all(
            _keeps_values(values, kept.get(field.name, pa.nulls(len(values))), may_round)
            for field, values in zip(before.type, before.flatten(), strict=True)
        )
    if hasattr(after, "value_lengths"):  # lists; a tensor has fewer levels than its cast
        inner = before.flatten() if hasattr(before, "value_lengths") else before
        return _keeps_values(inner, after.flatten(), may_round)
    if may_round:
        if pa.types.is_floating(before.type) and pa.types.is_floating(after.type):
            return _count_infinite(before) == _count_infinite(after)
        is_rounded = pa.types.is_floating(after.type) or pa.types.is_decimal(after.type)
        if is_rounded or {before.type, after.type} & {pa.string(), pa.large_string()}:
            return True
    try:
        back = after.cast(before.type)
    except pa.ArrowException:
        return False
    # Unlike `equals`, this takes NaN as equal to itself.
    return encode_rows(pa.table({"": before})) == encode_rows(pa.table({"": back}))


def _count_infinite(floats: pa.Array) -> int:
    return int(np.isinf(floats.to_numpy(zero_copy_only=False)).sum())


def _column(table: pa.Table, field: pa.Field) -> pa.ChunkedArray | pa.Array:
    column = table[field.name] if table.schema.get_field_index(field.name) >= 0 else None
    if column is None or column.null_count == len(column):
        return pa.nulls(len(table), field.type)
    try:
        if json_values.is_json(field) and not json_values.is_json(table.field(field.name)):
            return json_values.encode(column.to_pylist())
        if column.type == field.type:
            return column
        if isinstance(column.type, pa.FixedShapeTensorType):
            column = pa.chunked_array(map(_as_lists, column.chunks))
        return pa.chunked_array([_cast(each, field.type) for each in column.chunks], field.type)
    except (pa.ArrowException, TypeError) as error:
        raise SchemaConflict(
            f"the column {field.name!r} has the type {column.type} here, and {field.type} in the "
            f"output ({error}): {_ADVICE}"
        ) from None


def _cast(array: pa.Array, kind: pa.DataType) -> pa.Array:
    """Arrow's own cast gives an array of the null type inside a list the wrong length."""
    if array.type == kind:
        return array
    if not has_null(kind):
        return array.cast(kind)
    if pa.types.is_struct(kind) and pa.types.is_struct(array.type):
        present = dict(zip(children(array.type), array.flatten(), strict=True))
        present = {it.name: pa.nulls(len(array), it.type) for it in kind if it.nullable} | present
        if all(it.name in present for it in kind):
            fields = [_cast(present[it.name], it.type) for it in kind]
            return pa.StructArray.from_arrays(fields, fields=[*kind], mask=array.is_null())
    is_large = pa.types.is_large_list(kind)
    if (is_large or pa.types.is_list(kind)) and "" in children(array.type):
        offsets = np.append(0, array.value_lengths().fill_null(0).to_numpy().cumsum())
        items = _cast(array.flatten(), kind.value_type)
        lists = pa.LargeListArray if is_large else pa.ListArray
        return lists.from_arrays(offsets, items, kind, mask=array.is_null())
    return array.cast(kind)


def _common_field(fields: Sequence[pa.Field]) -> pa.Field:
    if any(map(json_values.is_json, fields)):
        return json_values.json_field(fields[0].name)
    name, kinds = fields[0].name, [storable(each.type) for each in fields]
    metadata = _shared_metadata([each for each in fields if each.type != pa.null()] or fields)
    if any(_UNSIGNED in (each.metadata or ()) for each in fields):
        metadata[_UNSIGNED] = b"true"
    common = kinds[0]
    for kind in kinds:
        common = common if kind == common else _common(name, common, kind)
    for kind in kinds:
        common = _holding(common, kind, is_unsigned=_UNSIGNED in metadata)
    return pa.field(name, common, any(each.nullable for each in fields), metadata or None)


def _shared_metadata(owners: Sequence[pa.Schema | pa.Field]) -> dict[bytes, bytes]:
    """Return the entries that all agree on. The label names of one input are wrong for another."""
    return dict(sorted(set.intersection(*({*(each.metadata or {}).items()} for each in owners))))


def _holding(common: pa.DataType, kind: pa.DataType, *, is_unsigned: bool) -> pa.DataType:
    """Correct Arrow's common type where it cannot store the values of `kind`."""
    if common == kind:
        return common
    if pa.types.is_null(kind):
        return with_variable_lists(common)
    if is_unsigned and (common, kind) == (pa.int64(), pa.uint64()):
        return kind
    inner = children(_plain(kind))
    return map_children(
        common, lambda name, it: _holding(it, inner.get(name, pa.null()), is_unsigned=is_unsigned)
    )


def _common(name: str, before: pa.DataType, kind: pa.DataType) -> pa.DataType:
    for pair in ((before, kind), (_plain(before), _plain(kind))):
        try:
            schemas = [pa.schema({name: each}) for each in pair]
            return pa.unify_schemas(schemas, promote_options="permissive").types[0]
        except pa.ArrowException:
            continue
    raise SchemaConflict(
        f"the column {name!r} has the type {kind} here, and {before} in other results: {_ADVICE}"
    )


def _plain(kind: pa.DataType) -> pa.DataType:
    """The type without the encodings that Arrow does not unify with others."""
    if isinstance(kind, pa.FixedShapeTensorType):
        inner = kind.value_type
        for length in reversed(kind.shape):
            inner = pa.list_(inner, length)
        return inner
    if pa.types.is_dictionary(kind):
        return kind.value_type
    if isinstance(kind, pa.BaseExtensionType):
        return _plain(kind.storage_type)
    if pa.types.is_string_view(kind) or pa.types.is_binary_view(kind):
        return pa.large_string() if pa.types.is_string_view(kind) else pa.large_binary()
    return map_children(kind, lambda _, each: _plain(each))


def _as_lists(tensors: pa.FixedShapeTensorArray) -> pa.Array:
    storage, shape = tensors.storage, tensors.type.shape
    length = storage.type.list_size
    values = storage.values.slice(storage.offset * length, len(storage) * length)
    for inner in reversed(shape[1:]):
        values = pa.FixedSizeListArray.from_arrays(values, inner)
    return pa.FixedSizeListArray.from_arrays(values, shape[0], mask=storage.is_null())


def without_stale_features(schema: pa.Schema, given: pa.Schema) -> pa.Schema:
    """Drop the features that a result inherits for columns which it lacks, or has retyped."""
    if not (features := _features(schema)) or features != _features(given):
        return schema
    before = dict(zip(given.names, given.types, strict=True))
    same = {it.name for it in schema if it.type in (before.get(it.name), pa.null())}
    kept = {name: it for name, it in features.items() if name in same}
    if kept == features:
        return schema
    return schema.with_metadata(schema.metadata | _features_entry(kept))


def _shared_features(schemas: Sequence[pa.Schema]) -> dict[bytes, bytes]:
    """Return the metadata for the features that all schemas agree on."""
    first, *others = map(_features, schemas)
    kept = {name: it for name, it in first.items() if all(it == each.get(name) for each in others)}
    return _features_entry(kept) if kept else {}


def _features(schema: pa.Schema) -> dict[str, Any]:
    with suppress(KeyError, TypeError, ValueError):
        return dict(json.loads(schema.metadata[_FEATURES])["info"]["features"])
    return {}


def _features_entry(features: dict[str, Any]) -> dict[bytes, bytes]:
    return {_FEATURES: json.dumps({"info": {"features": features}}).encode()}
