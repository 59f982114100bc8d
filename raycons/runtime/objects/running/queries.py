"""Answers the queries about an object from one member's copy.

A query that changes the copy has no outcome. The member rebuilds its copy from the snapshot and the
journal, and describes that query as a method from then on, so callers send it through the log.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, cast

import msgspec

from raycons.errors import Refused
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.process.isolated_queries import (
    ANSWER_BYTES,
    IsolatedQueries,
    Outcomes,
    Risky,
)
from raycons.runtime.objects.running.instance import Ending, Instance, raised
from raycons.runtime.objects.running.lifecycle import READY, Lifecycle
from raycons.runtime.objects.running.local_copy import LocalCopy
from raycons.runtime.objects.versions.examination import describe_copy, examine
from raycons.runtime.state_machines.contract import Notify
from raycons.runtime.state_machines.kv.commands import Range
from raycons.runtime.state_machines.kv.decoding import MALFORMED, MAX_PER_STEP
from raycons.runtime.state_machines.kv.etcd.messages import EtcdRange
from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from raycons.runtime.state_machines.kv.objects import (
    RETRIED,
    WAITING,
    WRITES,
    AwaitCondition,
    CallOutcome,
    Describe,
    Examine,
    FetchResult,
    ObjectQuery,
    Query,
    Status,
)

READ_STEP_US = 100_000

AnyQuery = Range | EtcdRange | ObjectQuery

_NO_METHOD = Status.NO_METHOD
_ONLY_KEYS, _ONLY_QUERIES = {Range, EtcdRange}, {Query}
_encode = msgspec.msgpack.Encoder().encode
_decode_queries = msgspec.msgpack.Decoder(tuple[AnyQuery, ...]).decode
_decode_results = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


class Queries:
    """`keys` answers the ranges in a request, and `may_answer` is whether the copy is free.

    Attributes:
        time_us: the replicated time at which queries run.
        read_us: the latest such time that a query has read, in steps of `READ_STEP_US`.
    """

    def __init__(
        self,
        keys: KeyValueMachine,
        copy: LocalCopy,
        lifecycle: Lifecycle,
        may_answer: Callable[[], bool],
        host: Host,
    ) -> None:
        self.isolated = IsolatedQueries(host, self._answer, self._refuse)
        self.time_us = self.read_us = 0
        self._is_careful = False  # whether to check after each query, because one has written
        self._keys, self._copy, self._lifecycle, self._host = keys, copy, lifecycle, host
        self._may_answer = may_answer
        self._writing: set[tuple[int, str]] = set()  # the queries that have, with their version

    def answer(self, data: bytes, unless: type | None = None) -> bytes:
        """See `Machine.query`. An empty answer means that the request is for `answer_later`.

        The answer is also empty if the request has a query of the type `unless`.
        """
        try:
            queries = _decode_queries(data)[:MAX_PER_STEP]
        except MALFORMED:
            queries = ()
        if (kinds := {*map(type, queries)}) <= _ONLY_KEYS:
            return KeyValueMachine.query(self._keys, data)
        self.note_version()
        is_free = self._may_answer()  # False must hold, even if a thread frees the copy meanwhile
        if unless in kinds or (any(map(self.isolated.is_risky, queries)) and is_free):
            return b""
        if is_free and kinds == _ONLY_QUERIES and (outcomes := self._run_together(queries)):
            return _encode(outcomes)
        return self._answer_all(queries, {}, is_free and self._may_answer())

    def answer_later(self, data: bytes, reply: Notify) -> None:
        """Run the risky queries of a request in a child; a later step calls `reply`."""
        queries = _decode_queries(data)[:MAX_PER_STEP]
        risky = {at: each for at, each in enumerate(queries) if type(each) in (Query, Examine)}

        def finish(outcomes: Outcomes) -> None:
            writing = [queries[at] for at, it in outcomes.items() if it.value == WRITES]
            self._note_writing(cast(Query, each).method for each in writing)
            self.read_us = max(self.read_us, *(each.time_us for each in outcomes.values()))
            end = min(risky.keys() - outcomes.keys(), default=len(queries))
            reply(self._answer_all(queries[:end], outcomes, self._may_answer()))

        self.isolated.add(cast(dict[int, Risky], risky), finish)

    def note_version(self) -> None:
        """The log may have brought a new version."""
        if (instance := self._copy.instance) and instance.info.version > self.isolated.version:
            self.isolated.begin_version(instance.info.version)

    def rebuild(self, methods: Iterable[str] = ()) -> None:
        """One of these queries, or a condition, has changed the copy."""
        self._note_writing(methods)
        self._lifecycle.invalidate()
        self._host.wake()

    def _note_writing(self, methods: Iterable[str]) -> None:
        if (instance := self._copy.instance) is not None:
            self._writing.update((instance.info.version, each) for each in methods)
            self._is_careful |= bool(self._writing)

    def _run_together(self, queries: Any) -> list[CallOutcome]:
        """The usual case, in which the queries share the setup and the check for changes."""
        copy, comparison = self._copy, self._copy.comparison
        if self._is_careful or copy.instance is None or comparison.is_stopped or comparison.differs:
            return []
        return self._run(queries, copy.instance)

    def _answer_all(self, queries: Sequence[AnyQuery], known: Outcomes, is_free: bool) -> bytes:
        results: list[Any] = []
        room_bytes, answer = ANSWER_BYTES, self._answer if is_free else self._busy
        for position, asked in enumerate(queries):
            if room_bytes < 0:
                break
            if type(asked) is Range or type(asked) is EtcdRange:
                results += _decode_results(KeyValueMachine.query(self._keys, _encode([asked])))
                room_bytes -= len(results[-1])
            else:
                results.append(known.get(position) or answer(cast(ObjectQuery, asked)))
                room_bytes -= len(results[-1].value) + len(results[-1].text)
        return _encode(results)

    def _answer(self, asked: ObjectQuery) -> CallOutcome:
        copy = self._copy
        if self._lifecycle.phase is not READY:
            return self._busy(asked)
        if type(asked) is Query and copy.instance is not None:
            return self._run_one(asked, copy.instance)
        if type(asked) is AwaitCondition:  # its time is up
            return self._outcome((Status.REFUSED, WAITING, ""), 0)
        if type(asked) is FetchResult:
            why = copy.divergence if copy.comparison.differs else "a member has restarted"
            text = f"the call has run, but its large result is missing, because {why}"
            found = None if copy.comparison.differs else copy.large_results.find(asked.id)
            return found or self._outcome((Status.RESULT_LOST, b"", text), 0)
        held = copy.instance or copy.dormant
        if type(asked) is Describe:
            version = copy.instance and copy.instance.info.version
            writing = {method for at, method in self._writing if at == version}
            by_name = copy.checkpoints.by_name
            answer = _encode(describe_copy(asked, held, copy.notices, writing, by_name=by_name))
        elif type(asked) is Examine:
            answer = _encode(examine(asked, held))
        else:
            return self._outcome((_NO_METHOD, b"", ""), 0)
        return self._outcome((Status.RETURNED, answer, ""), copy.changed)

    def _run(self, queries: Sequence[Query], instance: Instance) -> list[CallOutcome]:
        """The outcomes of as many as fit. If one of several changes the copy, there are none."""
        copy, methods = self._copy, {each.method for each in queries}
        (mutations := instance.mutations).begin(methods)
        head = self.time_us, self._keys.revision, copy.notices_sum
        outcomes = instance.query_all(queries, *head, ANSWER_BYTES)
        if mutations.has_changed():
            self._is_careful = True
            self.rebuild(methods if len(methods) == 1 else ())
            return []
        copy.checkpoints.queried |= methods & instance.query_names
        if instance.context.has_read_time and outcomes[0].time_us > self.read_us + READ_STEP_US:
            self.read_us = outcomes[0].time_us
            self._host.wake()
        return outcomes

    def _run_one(self, asked: Query, instance: Instance) -> CallOutcome:
        copy = self._copy
        if copy.comparison.is_stopped or copy.comparison.differs:
            return self._outcome(copy.refusal(), copy.changed)
        is_writing = (instance.info.version, asked.method) in self._writing
        outcomes = [] if is_writing else self._run([asked], instance)
        return outcomes[0] if outcomes else self._outcome((_NO_METHOD, WRITES, ""), copy.changed)

    def _busy(self, asked: ObjectQuery) -> CallOutcome:
        is_retry = type(asked) is Query and asked.is_retry
        return self._outcome((Status.BUSY, RETRIED * is_retry, ""), 0)

    def _refuse(self, asked: Risky, reason: str) -> CallOutcome:
        what = f"the query {asked.method}" if type(asked) is Query else "pickling the object"
        ending = raised(Refused(f"{what} has failed, because {reason}"), None)
        return self._outcome(ending, self._copy.changed)

    def _outcome(self, ending: Ending, id: int) -> CallOutcome:
        status, value, text = ending
        return CallOutcome(self._keys.revision, id, 0, value, self._copy.notices_sum, status, text)
