"""Updates the stored types of a job when its text files change.

An edit stops the run if a new job would infer other types. In an added file, a value that does not
fit a stored type only fails its row, with an error that names the remedy.
"""

import logging
from collections.abc import Collection, Sequence

import pyarrow as pa
from msgspec.structs import replace

from raycons.errors import BadArgument
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.columns import Types, decode_types, encode_types
from raycons.features.jobs.input_files.tables.formats import format_of
from raycons.features.jobs.input_files.tables.json_values import is_json
from raycons.features.jobs.input_files.tables.reading import infer_types, sample_of
from raycons.features.jobs.input_files.tables.shards import ReadPlan

logger = logging.getLogger(__name__)


def resample(
    plan: ReadPlan,
    earlier: Sequence[File],
    inputs: Sequence[File],
    *,
    columns: Collection[str] | None = None,
    typed: Collection[str] = (),
) -> ReadPlan:
    """Return the plan with types for the new and changed inputs. Shards and positions stay.

    Raises BadArgument if one of the `columns` has an outdated type, unless the user has `typed` it.
    """
    if not (changed := sample_of(sorted({*inputs} - {*earlier}))):
        return plan
    sample = {*sample_of(inputs), *changed} | ({*sample_of(earlier)} & {*inputs})
    of_csv, of_json = infer_types(sorted(sample), plan.read_options)
    # If files were only added, a key or value that seems to be gone is just outside the sample.
    is_edited = not {*earlier} <= {*inputs}
    csv_types, json_types = decode_types(plan.csv_types), decode_types(plan.json_types)
    for kind, stored, fresh in (("csv", csv_types, of_csv), ("jsonl", json_types, of_json)):
        if fresh.types and any(format_of(each) == kind for each in changed):
            new = _new_columns(stored, fresh.types)
            may_lose_keys = kind == "jsonl"
            for name, before in [*stored.items()] if is_edited else ():
                if not _is_outdated(before, now := fresh.types.get(name), may_lose_keys):
                    continue
                if name not in typed and (columns is None or name in columns):
                    raise BadArgument(_advice(before, now))
                if now is None:
                    del stored[name]
                else:
                    stored[name] = now
            if new:
                stored.update(new)
                for note in fresh.notes:
                    logger.warning("%s", note)
    return replace(plan, csv_types=encode_types(csv_types), json_types=encode_types(json_types))


def _new_columns(stored: Types, fresh: Types) -> Types:
    return {
        name: field
        for name, field in fresh.items()
        if name not in stored or stored[name].type == pa.null() != field.type
    }


def _is_outdated(stored: pa.Field, fresh: pa.Field | None, may_lose_keys: bool) -> bool:
    """Whether a new job would read the values differently."""
    if fresh is None:
        return may_lose_keys
    before, now = stored.type, fresh.type
    if pa.types.is_struct(before) and pa.types.is_struct(now):
        fields = {each.name: each for each in now}
        return any(_is_outdated(each, fields.get(each.name), may_lose_keys) for each in before)
    if pa.types.is_list(before) and pa.types.is_list(now):
        return _is_outdated(before.value_field, now.value_field, may_lose_keys)
    return pa.null() not in (before, now) and (before, is_json(stored)) != (now, is_json(fresh))


def _advice(stored: pa.Field, fresh: pa.Field | None) -> str:
    if fresh is None:
        return (
            f"the inputs no longer have the key {stored.name!r}. Pass columns=[...] without it, or "
            f"{_argument(stored)} to receive it as a missing value"
        )
    before, now = ("JSON" if is_json(each) else each.type for each in (stored, fresh))
    choices = " or ".join(dict.fromkeys(map(_argument, (fresh, stored))))
    return (
        f"the inputs have changed: this job reads the column {stored.name!r} as {before}, but a "
        f'new job would read it as {now}. Pass {choices}. Add if_changed="redo" to recompute the '
        "unchanged files, too"
    )


def _argument(field: pa.Field) -> str:
    kind = field.type
    if is_json(field) or pa.types.is_nested(kind):
        name = "object"
    elif pa.types.is_timestamp(kind):
        name = f"pyarrow.timestamp({kind.unit!r}, {kind.tz!r})"
    else:
        name = repr(str(kind))
    return f"column_types={{{field.name!r}: {name}}}"
