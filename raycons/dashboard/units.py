"""The units of a batch as text: one by its number or key, and the latest results."""

import ast
import time
from contextlib import suppress

from raycons.dashboard import documents as doc
from raycons.dashboard.listings import ALONE, IN_A_ROW, shard_text, traceback_text
from raycons.dashboard.values import as_text, plain_text
from raycons.errors import BadArgument
from raycons.features.jobs.map_batches.handle import AsyncFileJob
from raycons.features.jobs.maps.inputs.digests import key_digest
from raycons.features.jobs.maps.units import StoredUnit, UnitReader

MAX_LITERAL = 1000  # characters


def keys_of(text: str) -> list[object]:
    """The keys that a person may mean by this text.

    >>> keys_of("ada"), keys_of("7"), keys_of("('a.pdf', 7)"), keys_of("[7]")
    (['ada'], ['7', 7], ["('a.pdf', 7)", ('a.pdf', 7)], ['[7]'])
    """
    if len(text) <= MAX_LITERAL:
        with suppress(ValueError, TypeError, SyntaxError, MemoryError, RecursionError, BadArgument):
            key_digest(literal := ast.literal_eval(text))
            return [text, literal]
    return [text]


def details(reader: UnitReader, unit: StoredUnit) -> doc.UnitDetails:
    """For the unit's own page."""
    return _document(reader, unit, ALONE)


def row(reader: UnitReader, unit: StoredUnit) -> doc.UnitDetails:
    """For a table."""
    return _document(reader, unit, IN_A_ROW)


def _document(reader: UnitReader, unit: StoredUnit, max_length: int) -> doc.UnitDetails:
    is_shard = isinstance(reader.batch, AsyncFileJob)  # whose results are in files
    input = as_text(unit.pickled_input, max_length) if unit.pickled_input else "<a large input>"
    result = as_text(unit.pickled_result, max_length) if unit.pickled_result else "<a large result>"
    key = unit.key if isinstance(unit.key, str) else repr(unit.key)
    return doc.UnitDetails(
        batch=reader.batch.name,
        number=unit.number,
        is_shard=is_shard,
        key=None if unit.key is None else plain_text(key, max_length),
        state=unit.state,
        input=shard_text(unit.pickled_input) if is_shard else input,
        result=result if unit.state == "done" and not is_shard else None,
        error=plain_text(unit.error, max_length),
        traceback=traceback_text(unit.traceback),
        attempts=unit.attempts,
        host=unit.host,
        pid=unit.pid,
        age_s=unit.age_s if unit.stored_at is None else max(time.time() - unit.stored_at, 0.0),
        code_version=unit.code_version,
        is_other_code=unit.is_other_code,
    )
