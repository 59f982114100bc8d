"""The logic of a durable actor, without clock, threads and I/O: it runs calls and prepares commits.

    find_answer(call)    returns the stored answer to a repeated call
    run(call)            runs a method, and undoes its changes if it raises; `finish` or `fail`
                         ends a call whose method is a coroutine
    sweep()              records what the object's threads and tasks changed between calls
    next_commit()        returns the changes and answers of all calls that ended since the last one
    committed(entries)   notes that a call's changes of maps are stored

Rules of this file
- A call is answered after its commit. If it changed nothing, it is answered after the commits of
  all earlier calls, and a check that no newer copy of the actor has started.
- No change is stored before the outcomes of all calls that ran earlier; see `outcomes`.
- One thread runs the calls. Another may use `find_answer`, `has_run` and `next_commit` meanwhile.
"""

import pickle
import sys
from collections import deque
from collections.abc import Coroutine, Iterable, Mapping
from contextlib import nullcontext, suppress
from typing import Any

import msgspec

from raycons.errors import BadArgument, Refused
from raycons.features.durable_actors import maps
from raycons.features.durable_actors.class_attributes import is_class_attribute
from raycons.features.durable_actors.codec import FIXED, StateCodec
from raycons.features.durable_actors.fields import Changes, FieldTracker
from raycons.features.durable_actors.outcomes import RAISED, RETURNED, UNKNOWN, Outcomes
from raycons.features.durable_actors.results import CALLER_BYTES, CallId, ResultCache, ResultPage
from raycons.features.durable_actors.storage import ANSWERS, OUTCOMES, ActorMetadata, WriteBatch
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.serialization.defaults import missing_fields
from raycons.runtime.serialization.pickles import dumps_local, loads

RESULT_OVERHEAD_BYTES = 64  # of each stored answer
NOBODY = CallId("", 0)  # in place of a call, for what changed between calls


class ActorCall(msgspec.Struct, eq=False):
    """A call and its result."""

    id: CallId
    method: str
    arguments: tuple[Any, ...]
    named: Mapping[str, Any]
    key: str = ""  # the user's idempotency key
    retries_errors: bool = False  # whether the caller wants it to run again after an exception
    is_retry: bool = False  # whether it has run before, and changed nothing
    result: Any = None
    error: BaseException | None = None
    answer: bytes = b""  # the stored result; b"" if none is stored
    outcome: bytes | None = None  # in place of an answer, if it changed nothing
    batch: WriteBatch = msgspec.field(default_factory=WriteBatch)  # its changes
    entries: maps.Changes = {}  # its changes to maps, which `batch` contains as well

    @property
    def answer_id(self) -> CallId:
        """The id of its answer. An outcome is not stored by key: the user may try the key again."""
        return CallId(f"={self.key}", 0) if self.key else self.id


class ActorCommit(msgspec.Struct, frozen=True):
    """Calls whose changes and answers are stored together."""

    calls: list[ActorCall]
    batch: WriteBatch  # empty: only check that no newer copy has started


class ActorCore:
    """The actor's object and its stored state."""

    def __init__(
        self, kind: type, prefix: bytes, cache: maps.MapCache, limits: ClientSettings
    ) -> None:
        """`prefix` is the prefix of all keys of this actor."""
        # A page is one value. Its answers take up to three quarters, and callers the rest.
        self.answers = ResultCache(most_callers_of_page=limits.max_value_bytes // 4 // CALLER_BYTES)
        self._outcomes = Outcomes(prefix + OUTCOMES, limits.max_value_bytes)
        self.restarted = False  # whether it was loaded
        self._kind = kind
        self._prefix = prefix
        self._cache = cache
        self._limits = limits
        self._most_bytes = limits.max_transaction_bytes * 3 // 4  # of one commit
        self._object: Any = object.__new__(kind)
        cache.codec = StateCodec(self._object)
        self._fields = FieldTracker(cache.codec, limits.max_value_bytes)
        self._ended: deque[ActorCall] = deque()  # calls that wait for their commit
        self._uncommitted: dict[str, bytes] = {}  # the answers of those with a key
        self._committing: list[str] = []  # the keys in the last commit

    # --- the start --------------------------------------------------------------------------------

    def create(self, arguments: tuple[Any, ...], named: Mapping[str, Any]) -> WriteBatch:
        """Create a new actor; returns its first state."""
        self._object.__init__(*arguments, **named)
        return self._first_batch("__init__")

    def load(
        self,
        head: ActorMetadata,
        version: int,
        fields: Mapping[str, bytes],
        answers: Iterable[tuple[int, ResultPage]],
        all_maps: Iterable[str],
        outcomes: Iterable[tuple[int, ResultPage]] = (),
    ) -> WriteBatch:
        """Load a stored actor, upgrade it if the version differs, and return the changes."""
        self.restarted = True
        maps.restored.clear()
        self._fields.load(fields)
        self.answers.load(answers)
        self._outcomes.load(outcomes)
        self._cache.cleared += set(all_maps) - maps.restored  # no field refers to them any more
        upgrades = head.version != version and hasattr(self._kind, "__upgrade__")
        if upgrades:
            self._object.__upgrade__(head.version)
        self._fields.check_loaded()
        for name, value in missing_fields(self._object, known=head.parameters):
            self._fields.put(name, value)
        return self._first_batch("__upgrade__" if upgrades else "__restore__")

    def _first_batch(self, method: str) -> WriteBatch:
        self._fields.restore()
        fields, entries = self._changes()
        batch = self._batch(fields, entries)
        self._check_size(method, batch)
        self._fields.accept_changes(fields)
        self._cache.accept_changes(entries)
        self._cache.committed(entries)  # no call runs before they are stored
        return batch

    # --- calls ------------------------------------------------------------------------------------

    def find_answer(self, call: ActorCall) -> bytes | None:
        """The committed answer to a call that arrives; None if the call is for `run`.

        Raises Refused if the answer was dropped.
        """
        call.outcome = self._outcomes.find(call.id)
        if call.outcome is None and call.key not in self._uncommitted:
            answer = self.answers.find(call.answer_id)
            if answer is not None:
                return answer
        call.is_retry = call.outcome is not None or self._outcomes.ran_before_start(call.id)
        return None

    def has_run(self, call: CallId) -> bool:
        """Whether a call is known to have run, perhaps in an earlier process."""
        return self.answers.has_run(call) or self._outcomes.ran_before_start(call)

    def run(self, call: ActorCall) -> Coroutine[Any, Any, Any] | None:
        """Run a method. If it returns a coroutine, await that, and call `finish` or `fail`."""
        if (call.outcome or call.key) and self._repeat(call):
            self._ended.append(call)
            return None
        try:
            result = getattr(self._object, call.method)(*call.arguments, **call.named)
        except BaseException as error:  # noqa: BLE001  the caller raises it
            self.fail(call, error)
            return None
        if isinstance(result, Coroutine):  # and not an ObjectRef, which the caller gets
            return result
        self.finish(call, result)
        return None

    def _repeat(self, call: ActorCall) -> bool:
        """Give a call its earlier outcome, or the answer to its key; False if there is neither."""
        if call.outcome:
            try:
                value = loads(call.outcome[1:])
            except Exception:  # noqa: BLE001  many exceptions can be pickled, but not loaded
                return False
            call.result, call.error = (None, value) if call.outcome[:1] == RAISED else (value, None)
            return True
        # `next_commit` adds an answer to the second before it deletes it from the first.
        answer = self._uncommitted.get(call.key) or self.answers.get(call.answer_id)
        if answer is None or call.is_retry:
            return False
        try:
            call.result = loads(answer)
        except Exception as error:  # noqa: BLE001  from the user's classes
            call.error = error
        return True

    def finish(self, call: ActorCall, result: Any) -> None:
        """Record the result of a method, and the changes that it made."""
        try:
            fields, entries = self._changes()
            batch = self._batch(fields, entries)
            # A method may count its calls in its class, and return what cannot be stored.
            changes_object = batch and (entries or not all(map(is_class_attribute, fields)))
            if call.is_retry and changes_object:
                raise Refused(
                    f"this call of {call.method} changed nothing when it first ran, but its "
                    "result was lost, and a retry would overwrite later calls; nothing was changed"
                )
            if (batch or call.key) and not call.is_retry:
                with nullcontext() if changes_object or call.key else suppress(BadArgument):
                    call.answer = self._encode_result(call.method, result)
                batch.size_bytes += len(call.answer)
            self._check_size(call.method, batch)
            self._set_result(call, result)
        except BaseException as error:  # noqa: BLE001  the caller raises it
            self.fail(call, error)
            return
        if not call.is_retry:
            call.batch, call.entries = batch, entries
            self._fields.accept_changes(fields)
            self._cache.accept_changes(entries)
        else:
            self._undo_changes()
        if call.key and call.answer:
            self._uncommitted[call.key] = call.answer
        self._ended.append(call)

    def _set_result(self, call: ActorCall, result: Any) -> None:
        """Give a call a copy of its result, because later calls may change the original."""
        call.result, data = result, call.answer
        if type(result) not in FIXED:
            data = data or _pickled(result)
            with suppress(Exception):  # Ray may be able to send what cannot be stored
                call.result = loads(data)
        elif not data and sys.getsizeof(result) <= self._outcomes.most_bytes:
            data = pickle.dumps(result, pickle.HIGHEST_PROTOCOL)
        if not call.answer:
            call.outcome = self._outcome(RETURNED, data)

    def _outcome(self, how: bytes, data: bytes) -> bytes:
        return how + data if 0 < len(data) < self._outcomes.most_bytes else UNKNOWN

    def _changes(self) -> tuple[Changes, maps.Changes]:
        return self._fields.changes(self._cache.used_values()), self._cache.changes()

    def _undo_changes(self) -> None:
        entries_changed = self._cache.undo_changes()
        if self._fields.undo_changes() or entries_changed:
            self._fields.restore()

    def fail(self, call: ActorCall, error: BaseException) -> None:
        """Record the exception of a method, and undo the changes that it made.

        `ray.actor.exit_actor()` raises one, too: then the changes are kept, and the process ends
        after the commit.
        """
        if type(error).__name__ == "AsyncioActorExit":
            self.finish(call, None)
            call.error = call.error or error
            return
        self._undo_changes()
        if self.restarted and isinstance(error, AttributeError) and error.obj is self._object:
            error.add_note(
                f"{self._kind.__name__} was restored from its fields, without {error.name!r}: "
                "give a newly added field a default in __init__, or set it in __upgrade__; create "
                "a private one that need not be stored in __restore__"
            )
        call.error = as_raisable(call.method, error)
        call.answer = b""
        call.outcome = None if call.retries_errors else self._outcome(RAISED, _pickled(call.error))
        self._ended.append(call)

    def collect_background_changes(self) -> bool:
        """Have the next commit store what threads and tasks changed; returns whether they did."""
        try:
            fields, entries = self._changes()
            batch = self._batch(fields, entries)
            self._check_size("a thread", batch)
        except Exception:  # noqa: BLE001  if it lasts, the next call raises it
            return False
        if batch:
            self._fields.accept_changes(fields)
            self._cache.accept_changes(entries)
            self._ended.append(ActorCall(NOBODY, "", (), {}, batch=batch, entries=entries))
        return bool(batch)

    def committed(self, entries: maps.Changes) -> None:
        """The changes that a call made to maps are stored."""
        self._cache.committed(entries)

    # --- commits ----------------------------------------------------------------------------------

    def next_commit(self) -> ActorCommit | None:
        """The next commit, once the last one is stored; None if no call or change waits."""
        while self._committing:
            del self._uncommitted[self._committing.pop()]
        if not self._ended:
            self._outcomes.forget_large()
            return None
        calls, total = self._take_calls()
        answers = [(call.answer_id, call.answer) for call in calls if call.answer]
        if answers:
            total.add_page(self._prefix + ANSWERS, *self.answers.add(answers))
            self._committing = [call.key for call in calls if call.key and call.answer]
        if total or not calls:
            self._outcomes.store(total)
        return ActorCommit(calls, total)

    def _take_calls(self) -> tuple[list[ActorCall], WriteBatch]:
        """The calls that fit in one commit, and their changes; none if outcomes must go first."""
        calls: list[ActorCall] = []
        total, outcomes = WriteBatch(), self._outcomes
        answers_bytes = outcomes_bytes = 0
        while self._ended:
            call = self._ended[0]
            outcome = None if call.is_retry else call.outcome
            answers_bytes += len(call.answer) + 4 * len(call.key or call.id.caller)
            answers_bytes += RESULT_OVERHEAD_BYTES
            outcomes_bytes += len(outcome or b"")
            if calls and answers_bytes > self._limits.max_value_bytes * 3 // 4:
                break
            if size_bytes := total.size_bytes + call.batch.size_bytes:  # the commit writes
                if outcomes.has_unstored or outcome is not None:
                    size_bytes += outcomes.most_write_bytes
                is_large = size_bytes > self._most_bytes or outcomes_bytes > outcomes.most_bytes
                if is_large and (calls or outcomes.has_unstored):
                    break
            calls.append(self._ended.popleft())
            total.add(call.batch)
            if outcome is not None:
                outcomes.add(call.id, outcome)
        return calls, total

    def _batch(self, fields: Changes, entries: maps.Changes) -> WriteBatch:
        batch = WriteBatch()
        prefix = self._prefix
        for field, data in fields.items():
            batch.change(prefix + b"fields/" + field.encode(), data)
        for place, data in entries.items():
            batch.change(prefix + b"maps/" + place, data)
        for name in self._cache.cleared:
            batch.delete_all(prefix + b"maps/" + name.encode() + b"/")
        return batch

    def _encode_result(self, method: str, result: Any) -> bytes:
        try:
            answer = dumps_local(result)
        except Exception as error:
            raise BadArgument(
                f"the result of {method} cannot be stored ({error}); nothing was changed: return "
                "a picklable value, or use one call for the change and another for the result"
            ) from error
        if len(answer) > self._limits.max_value_bytes // 2:
            raise BadArgument(
                f"the result of {method} is {len(answer)} bytes, but a call that changes the "
                f"actor may return at most {self._limits.max_value_bytes // 2}; nothing was "
                "changed: use one call for the change and another for the result"
            )
        return answer

    def _check_size(self, method: str, batch: WriteBatch) -> None:
        longest = max(map(len, batch.puts), default=0)
        if longest > self._limits.max_key_bytes:
            raise BadArgument(
                f"{method} adds a Map key that takes {longest} bytes, but at most "
                f"{self._limits.max_key_bytes} are allowed; nothing was changed: shorten or hash "
                "it"
            )
        if batch.size_bytes > self._most_bytes and method == "__upgrade__":
            raise BadArgument(
                f"the migration in __upgrade__ is too large: it changes about {batch.size_bytes} "
                f"bytes, but may change at most {self._most_bytes}; nothing was changed: convert "
                "the entries of a large Map when they are used, or in several later calls"
            )
        if batch.size_bytes > self._most_bytes:
            raise BadArgument(
                f"{method} changes about {batch.size_bytes} bytes, but one call may change at "
                f"most {self._most_bytes}; nothing was changed: use several calls"
            )


def as_raisable(what: str, error: BaseException) -> BaseException:
    """The error, or another for one that no coroutine can raise, or that ends event loops."""
    if not isinstance(error, StopIteration | SystemExit | KeyboardInterrupt):
        return error
    instead = RuntimeError(f"{what} raised {error!r}")
    instead.__cause__ = error
    return instead


def _pickled(value: Any) -> bytes:
    """The value's bytes; none if it cannot be stored."""
    try:
        return dumps_local(value)
    except Exception:  # noqa: BLE001  the user's classes may raise anything
        return b""
