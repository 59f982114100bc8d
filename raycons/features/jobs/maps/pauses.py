"""Pauses a batch that cannot go on as it is. `liveness` gives waiting programs the reason.

The next `map` or `retry` ends the pause.
"""

from functools import partial

import msgspec

from raycons.features.jobs.maps.errors import error_groups
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.retrying import retry_until_served
from raycons.util.error_groups import example_of


async def pause(records: BatchRecords, spec: BatchSpec, reason: str, failure: bytes = b"") -> None:
    """Run no more units, unless the batch has other code than `spec` by now, or goes on anew.

    `failure` is the error behind the reason, from `encode_failure`. Raises JobDeleted.
    """

    def paused(now: BatchSpec) -> BatchSpec:
        is_same = all(
            getattr(now, name) == getattr(spec, name) for name in ("code", "retried", "last_step")
        )
        return msgspec.structs.replace(now, paused=reason) if is_same else now

    if failure:
        await records.put_pause_failure(reason, failure)
    await records.update_spec(paused)


async def most_common_error(records: BatchRecords, selection: UnitSelection) -> str:
    """That of the failed units; "": none has failed."""
    groups = await retry_until_served(partial(error_groups, records, selection, 1))
    return example_of(groups[0].error) if groups else ""


def too_many_failures(spec: BatchSpec, count: int, error: str) -> str:
    """The reason for a pause at `max_failed`, with the most common error."""
    return (
        f"{count:,} {'rows' if spec.has_rows else 'units'} have failed, and max_failed is "
        f"{spec.max_failed:,}: call failed() to see the errors, and retry() to resume"
        + (f". The most common error is {error}" if error else "")
    )
