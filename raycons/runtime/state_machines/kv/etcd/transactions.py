"""Transactions with conditions on ranges and leases, inner transactions, and previous values.

    conditions --> the steps of the branches taken --> checks --> the steps, at one revision

Rules of this file
- Everything that can refuse a transaction is checked before its first write.
- Its work is bounded. A range that takes too long is postponed if a revision shows the same: the
  one before the transaction if no earlier write reaches it, the one after it if no write
  follows. Otherwise the transaction is refused.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import pairwise

from msgspec.structs import replace

from raycons.runtime.state_machines.kv.commands import (
    Delete,
    DeleteDeferred,
    Failed,
    FailureCode,
    RangePart,
)
from raycons.runtime.state_machines.kv.etcd.messages import (
    HIDDEN,
    HIDES_FROM_FORMAT,
    MAX_DEPTH,
    CompareTarget,
    EtcdCompare,
    EtcdDelete,
    EtcdDeleteResult,
    EtcdPut,
    EtcdPutResult,
    EtcdRange,
    EtcdRangeResult,
    EtcdTxn,
    EtcdTxnResult,
    RangeDeferred,
    StepResult,
)
from raycons.runtime.state_machines.kv.etcd.views import EtcdReads
from raycons.runtime.state_machines.kv.leases import LeaseTable
from raycons.runtime.state_machines.kv.mvcc.history_details import in_span
from raycons.runtime.state_machines.kv.mvcc.ranges import (
    PAIR_OVERHEAD_BYTES,
    pairs_bytes,
    read_range,
)
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.records import HEADER_BYTES, unpack_numbers
from raycons.runtime.state_machines.kv.settings import (
    KeyValueSettings,
    invalid_failure,
    validate_pair,
    validate_span,
)
from raycons.runtime.state_machines.kv.transactions import RELATIONS

# Limit the work of one transaction. Part of the log's format.
MAX_STEPS = 4096
MAX_TESTED = 20_000  # keys in the ranges of its conditions
MAX_READ = 10_000  # keys in ranges that cannot be postponed
_WORTH_READING = 1000  # keys in ranges that can
_WORTH_BYTES = 512 * 1024
_STEP_BYTES = 64  # of a result in the answer, without its pairs

_Plain = EtcdPut | EtcdDelete | EtcdRange


class _RefusedError(Exception):
    """Ends the checks; its argument is the answer."""


class EtcdTransaction:
    """One transaction, from its conditions to its results."""

    def __init__(
        self, versions: MvccStore, views: EtcdReads, leases: LeaseTable, settings: KeyValueSettings
    ) -> None:
        self._versions = versions
        self._views = views
        self._leases = leases
        self._settings = settings
        self._succeeded: list[bool] = []
        self._steps: list[_Plain] = []
        self._untested = MAX_TESTED
        self._worth_keys, self._worth_bytes = _WORTH_READING, _WORTH_BYTES
        self._deletable = settings.short_range  # keys that it may still delete at once
        self._now = versions.revision  # as the next step sees it

    def apply(self, asked: EtcdTxn) -> EtcdTxnResult | Failed:
        """Carry it out; increments the revision if it changes something."""
        try:
            self._choose_branch(asked, 1)
            writes = [step for step in self._steps if not isinstance(step, EtcdRange)]
            reads = [step for step in self._steps if isinstance(step, EtcdRange)]
            for step in (*writes, *reads):  # in the order in which etcd checks them
                self._check(step)
            _check_overlaps(writes)
            movable = self._deferrable(writes)
            self._check_reads(movable)
        except _RefusedError as refusal:
            failed: Failed = refusal.args[0]
            return failed
        versions = self._versions
        results = tuple(map(self._apply_step, self._steps, movable, strict=False))
        if self._now > versions.revision and _in_key_order(writes) < len(writes):
            versions.details.add_order(self._now, [*map(_span, writes)])
        versions.revision = self._now
        return EtcdTxnResult(self._now, tuple(self._succeeded), results)

    # --- conditions -------------------------------------------------------------------------------

    def _choose_branch(self, asked: EtcdTxn, depth: int) -> None:
        succeeded = all(map(self._holds, asked.conditions))
        self._succeeded.append(succeeded)
        branch = asked.then if succeeded else asked.otherwise
        if depth > MAX_DEPTH or len(self._steps) + len(self._succeeded) + len(branch) > MAX_STEPS:
            text = f"a transaction has at most {MAX_STEPS} steps, on {MAX_DEPTH} levels"
            raise _RefusedError(invalid_failure(text))
        for step in branch:
            if isinstance(step, EtcdTxn):
                self._choose_branch(step, depth + 1)
            else:
                self._steps.append(step)

    def _holds(self, condition: EtcdCompare) -> bool:
        _require(validate_span(condition.key, condition.end))
        subject, operand = condition.subject, condition.operand
        if isinstance(operand, bytes) is not (subject is CompareTarget.VALUE):
            raise _RefusedError(
                invalid_failure("a value is compared with bytes, the rest with numbers")
            )
        related = RELATIONS[condition.relation]
        found = False
        for key, record in self._compared_records(condition):
            found = True
            if not related(self._property(subject, key, record), operand):
                return False
        return found or (subject is not CompareTarget.VALUE and related(0, operand))

    def _compared_records(self, condition: EtcdCompare) -> Iterator[tuple[bytes, bytes]]:
        key, end = condition.key, condition.end
        if end is None:
            rows = iter([(key, self._versions.record(key))])
        else:
            rows = self._versions.scan(key, end) if not end or key < end else iter(())
        for each, record in rows:
            self._untested -= 1 + len(record or b"") // 4096
            if self._untested < 0:
                raise _limit_error(f"its conditions would test more than {MAX_TESTED} keys")
            if record is not None:
                yield each, record

    def _property(self, subject: CompareTarget, key: bytes, record: bytes) -> int | bytes:
        if subject is CompareTarget.VALUE:
            hides = self._versions.command_format >= HIDES_FROM_FORMAT
            return b"" if hides and key.startswith(HIDDEN) else record[HEADER_BYTES:]
        if subject is CompareTarget.LEASE:
            return self._versions.attachments.lease_name(key)
        mod, create, version = unpack_numbers(record)
        return int((version, create, mod)[subject])

    # --- checks -----------------------------------------------------------------------------------

    def _check(self, step: _Plain) -> None:
        match step:
            case EtcdPut():
                _require(validate_pair(self._settings, step.key, step.value))
                if (step.keep_value or step.keep_lease) and not self._versions.record(step.key):
                    text = f"there is no key {step.key[:64]!r}; nothing was done"
                    raise _RefusedError(Failed(FailureCode.NO_SUCH_KEY, 0, text))
                if step.lease and not self._leases.id_by_name(step.lease):
                    text = f"there is no lease {step.lease}; nothing was done"
                    raise _RefusedError(Failed(FailureCode.LEASE_ENDED, step.lease, text))
            case EtcdDelete():
                _require(validate_span(step.key, step.end))
            case EtcdRange():
                _require(self._views.validate(step))

    def _deferrable(self, writes: Sequence[EtcdPut | EtcdDelete]) -> list[bool]:
        """For each step, whether a revision shows what it reads."""
        apart = _in_key_order(writes)  # none of these reaches the next
        movable: list[bool] = []
        written = 0
        for step in self._steps:
            if isinstance(step, EtcdRange):
                movable.append(bool(step.revision) or written in (0, len(writes)))
            else:
                movable.append(isinstance(step, EtcdDelete) and written < apart)
                written += 1
        return movable

    def _check_reads(self, movable: Sequence[bool]) -> None:
        """Refuse the transaction if what it cannot postpone may be too much."""
        keys, room_bytes = MAX_READ, self._settings.max_txn_read_bytes - _WORTH_BYTES
        room_bytes -= _STEP_BYTES * len(self._steps)
        sets = [step for step in self._steps if isinstance(step, EtcdPut)]
        for step, can_move in zip(self._steps, movable, strict=True):
            copies = isinstance(step, EtcdPut) and step.keep_value
            if can_move or not (isinstance(step, EtcdRange) or step.previous or copies):
                continue
            # Its limit does not count: earlier steps may change which keys are within it.
            found = self._read(EtcdRange(*_span(step)), keys, room_bytes)
            if found is not None:
                keys -= found.count
                room_bytes -= pairs_bytes(found)
                if isinstance(step, EtcdRange):
                    room_bytes -= sum(
                        len(each.key) + len(each.value) + PAIR_OVERHEAD_BYTES
                        for each in sets
                        if in_span(_span(step), each.key)
                    )
            if found is None or room_bytes < 0:
                raise _limit_error(
                    f"it would read more than {MAX_READ} keys or "
                    f"{self._settings.max_txn_read_bytes} bytes between its writes"
                )

    # --- steps ------------------------------------------------------------------------------------

    def _apply_step(self, step: _Plain, movable: bool) -> StepResult:
        match step:
            case EtcdPut():
                return self._put(step)
            case EtcdDelete():
                return self._remove(step, movable)
            case EtcdRange():
                return self._range(step, movable)

    def _put(self, step: EtcdPut) -> EtcdPutResult:
        versions, key = self._versions, step.key
        old = self._views.get(key) if step.previous or step.keep_value else None
        attachment = versions.attachments.preserved(key) if step.keep_lease else None
        self._now = versions.revision + 1
        versions.put(key, (old.value or b"") if old and step.keep_value else step.value, self._now)
        if attachment is not None:
            versions.attachments.attach(*attachment)
        elif step.lease:
            versions.attachments.attach(key, self._leases.id_by_name(step.lease), name=step.lease)
        return EtcdPutResult(self._now, old if step.previous else None)

    def _remove(self, step: EtcdDelete, movable: bool) -> EtcdDeleteResult:
        versions = self._versions
        previous = self._range(EtcdRange(step.key, step.end), movable) if step.previous else None
        if isinstance(previous, RangeDeferred):
            previous = RangeDeferred(self._now, versions.revision)
        versions.deletes_at_once = max(1, self._deletable)
        done = versions.delete_all(Delete(step.key, step.end), self._now, versions.revision + 1)
        versions.deletes_at_once = 0
        self._now = done.revision
        if isinstance(done, DeleteDeferred):
            return EtcdDeleteResult(self._now, 0, done.deletion, previous)
        self._deletable -= done.deleted
        return EtcdDeleteResult(self._now, done.deleted, None, previous)

    def _range(self, step: EtcdRange, movable: bool) -> EtcdRangeResult | RangeDeferred:
        whole = replace(step, partial=False, uncounted=False)
        if not movable:
            found = read_range(self._versions, self._settings, whole, self._now, 2**62)
            return self._views.with_leases(found, step.revision)
        shown = self._read(whole, self._worth_keys, self._worth_bytes)
        if shown is None:
            self._worth_keys = self._worth_bytes = 0
            return RangeDeferred(self._now, step.revision or self._now)
        self._worth_keys -= shown.count
        self._worth_bytes -= pairs_bytes(shown)
        return shown

    def _read(self, asked: EtcdRange, keys: int, room_bytes: int) -> EtcdRangeResult | None:
        """The whole result; None if there are more keys or bytes than these."""
        versions = self._versions
        if room_bytes <= 0:
            return None
        if asked.end is not None:
            # Counting takes 2 units of work for each key, and 1 for each KiB.
            limits = replace(self._settings, part_work=2 * keys + room_bytes // 1024)
            counted = replace(asked, count_only=True, partial=True)
            found = read_range(versions, limits, counted, self._now)
            if isinstance(found, RangePart) or found.count > keys:
                return None
        found = read_range(versions, self._settings, asked, self._now, room_bytes)
        if pairs_bytes(found) > room_bytes or (found.more and len(found.pairs) != asked.limit):
            return None
        return self._views.with_leases(found, asked.revision)


def _require(refused: Failed | None) -> None:
    if refused is not None:
        raise _RefusedError(refused)


def _limit_error(why: str) -> _RefusedError:
    text = f"the transaction is too large: {why}; nothing was done"
    return _RefusedError(Failed(FailureCode.ANSWER_TOO_LARGE, 0, text))


def _span(step: _Plain) -> tuple[bytes, bytes | None]:
    return step.key, None if isinstance(step, EtcdPut) else step.end


def _check_overlaps(writes: Sequence[EtcdPut | EtcdDelete]) -> None:
    """A key has one value at one revision."""
    if len(writes) < 2:
        return
    keys = sorted(step.key for step in writes if isinstance(step, EtcdPut))
    twice = [key for key, following in pairwise(keys) if key == following]
    for step in writes:
        if isinstance(step, EtcdDelete):
            nearest = bisect_left(keys, step.key)
            twice += [key for key in keys[nearest : nearest + 1] if in_span(_span(step), key)]
    if twice:
        text = f"the transaction changes the key {twice[0][:64]!r} twice"
        raise _RefusedError(Failed(FailureCode.CHANGED_TWICE, 0, text))


def _in_key_order(writes: Sequence[EtcdPut | EtcdDelete]) -> int:
    """For how many of the first writes each begins after the one before."""
    for count, ((key, end), (following, _)) in enumerate(pairwise(map(_span, writes)), 1):
        if key >= following or not (end is None or b"" < end <= following):
            return count
    return len(writes)
