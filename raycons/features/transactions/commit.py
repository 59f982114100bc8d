"""Carries out the pure coordinator's requests, and turns its outcome into a result or an error."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import chain

from raycons import errors
from raycons.consensus.commitment.coordinator import (
    Answer,
    CommitAlone,
    Coordinator,
    Decide,
    End,
    Finish,
    Leave,
    Outcome,
    Prepare,
    Request,
    Vote,
)
from raycons.consensus.commitment.names import Name, TransactionId
from raycons.features.kv.transactions import Condition, Step
from raycons.features.transactions.gathering import gather
from raycons.features.transactions.participants import (
    RETRY_S,
    Away,
    HeuristicOutcome,
    Participant,
    retry_until_answered,
)
from raycons.features.transactions.registration import CoordinatorRegistration

log = logging.getLogger(__name__)


class TwoPhaseCommit:
    """The end of one transaction: all of it is committed, or nothing."""

    def __init__(
        self,
        registration: CoordinatorRegistration,
        participants: Mapping[str, Participant],
        conditions: Sequence[Condition],
        steps: Sequence[Step],
        timeout_s: float,
    ) -> None:
        """The deciding entry contains `conditions` and `steps`; `timeout_s` limits each phase."""
        self._registration = registration
        self._records = registration.records
        self._participants = participants
        self._conditions = conditions
        self._steps = steps
        self._timeout_s = timeout_s
        self._id: TransactionId = ""
        self._writers: list[str] = []
        self._decide_by = 0.0
        self._errors: dict[str, Exception] = {}  # by participant; "" is the cluster
        self._heuristic_outcomes: dict[str, HeuristicOutcome] = {}  # by participant
        self._answer = Answer(None)

    async def run(self) -> None:
        """Commit; raises an error that says what is certain."""
        names = list(self._participants)
        wrote = await self._find_writers()
        self._writers = [name for name in names if name in wrote]
        in_entry = bool(self._conditions or self._steps) or not all(
            self._participants[name].commits_alone for name in self._writers
        )
        if not self._errors and (in_entry or len(self._writers) > 1):
            await self._begin()
        if self._errors:
            await self.roll_back()
            raise self._aborted_error()
        readers = [name for name in names if name not in self._writers]
        voters = readers
        if self._writers or in_entry:  # the others wait: they may keep locks and notifications
            voters = [name for name in readers if self._participants[name].commit_validates_reads]
        self._core = Coordinator(self._writers, voters, in_entry=in_entry)
        await self._execute_all(self._core.begin())
        late = [name for name in readers if name not in voters]
        if late:
            await self._end(late)
        self._raise_unless_committed()

    async def roll_back(self) -> None:
        """Roll back, before anything is prepared."""
        await self._end(self._participants)

    async def _find_writers(self) -> set[str]:
        wrote: set[str] = set()

        async def ask(name: str, participant: Participant) -> None:
            try:
                async with asyncio.timeout(self._timeout_s):
                    if await participant.has_written():
                        wrote.add(name)
            except Exception as error:  # noqa: BLE001 - a participant may raise anything
                self._errors[name] = error

        await gather(ask(*each) for each in self._participants.items())
        return wrote

    async def _begin(self) -> None:
        """Make sure that the resolver can finish this transaction."""
        try:
            self._id = await self._registration.begin(
                [self._participants[name] for name in self._writers], self._timeout_s
            )
        except Exception as error:  # noqa: BLE001 - a participant may not be picklable
            self._errors[""] = error

    async def _end(self, names: Iterable[str]) -> None:
        """End participants without a vote, by the outcome; an unknown one rolls them back."""

        async def end(name: str) -> None:
            try:
                async with asyncio.timeout(self._timeout_s):
                    await self._end_unprepared(name, self._answer.outcome)()
            except Exception as error:  # noqa: BLE001 - its database ends what is not prepared
                log.warning("event=not-ended participant=%s error=%s", name, error)

        await gather(map(end, names))

    def _end_unprepared(
        self, name: str, outcome: Outcome | None
    ) -> Callable[[], Awaitable[object]]:
        """Ends a participant that has nothing prepared."""
        participant = self._participants[name]
        if outcome is Outcome.COMMIT and participant.commits_alone:
            return participant.commit_alone
        return partial(participant.roll_back, self._name(name))

    # --- requests ---------------------------------------------------------------------------------

    async def _execute_all(self, requests: Sequence[Request]) -> None:
        while requests:
            requests = [*chain(*await gather(map(self._execute, requests)))]

    async def _execute(self, request: Request) -> Sequence[Request]:
        """Carry out a request and report its result; returns what follows."""
        core = self._core
        match request:
            case End(name):
                return core.voted(
                    name, await self._vote(name, self._end_unprepared(name, Outcome.COMMIT))
                )
            case Prepare(name):
                prepare = self._participants[name].prepare
                return core.voted(name, await self._vote(name, lambda: prepare(self._name(name))))
            case CommitAlone(name):
                return core.committed_alone(await self._commit_one_phase(name))
            case Decide(outcome):
                return await self._decide(outcome)
            case Finish(name, outcome):
                return core.finished(name, done=await self._finish(name, outcome))
            case Leave():
                self._registration.unregister()
            case Answer():
                self._answer = request
        return ()

    async def _vote(self, name: str, call: Callable[[], Awaitable[object]]) -> Vote:
        try:
            async with asyncio.timeout(self._timeout_s):
                await call()
        except Exception as error:  # noqa: BLE001 - a participant may raise anything
            self._errors[name] = error
            return Vote.LOST if isinstance(error, Away) or _is_unanswered(error) else Vote.NO
        return Vote.YES

    async def _commit_one_phase(self, name: str) -> Outcome | None:
        try:
            await self._retry_until_answered(name, self._participants[name].commit_alone)
            return Outcome.COMMIT
        except Exception as error:  # noqa: BLE001 - a participant may raise anything
            if isinstance(error, errors.OutcomeUnknown) or _is_unanswered(error):
                self._errors.setdefault(name, error)
                return None
            self._errors[name] = error
            return Outcome.ABORT

    async def _finish(self, name: str, outcome: Outcome) -> bool:
        self._decide_by = 0.0  # a decision that is still to be written has its own time
        participant = self._participants[name]
        finish = participant.commit if outcome is Outcome.COMMIT else participant.roll_back
        try:
            await self._retry_until_answered(name, lambda: finish(self._name(name)))
        except HeuristicOutcome as error:
            self._heuristic_outcomes[name] = error  # there is nothing left to finish
        except Exception as error:  # noqa: BLE001 - a participant may raise anything
            self._errors.setdefault(name, error)
            return False  # the resolver tries again
        return True

    async def _retry_until_answered[T](self, name: str, call: Callable[[], Awaitable[T]]) -> T:
        """Repeat a call until it is answered; raises TimeoutError if it is not."""

        def unanswered(away: Away) -> None:
            self._errors[name] = away

        async with asyncio.timeout(self._timeout_s):
            answer = await retry_until_answered(call, unanswered)
        self._errors.pop(name, None)
        return answer

    async def _decide(self, outcome: Outcome) -> Sequence[Request]:
        now = asyncio.get_running_loop().time()
        if not self._decide_by:
            self._decide_by = now + self._timeout_s
            timeout_s = self._timeout_s / 2  # if there is no answer, ask again in the other half
        elif now < self._decide_by:
            await asyncio.sleep(RETRY_S)
            timeout_s = self._decide_by - now
        else:
            return self._core.give_up()
        committing = outcome is Outcome.COMMIT
        try:
            found = await self._records.decide(
                self._id,
                outcome,
                [self._participants[name].address for name in self._core.holding],
                conditions=self._conditions if committing else (),
                steps=self._steps if committing else (),
                timeout_s=timeout_s,
            )
        except Exception as error:  # noqa: BLE001 - after any error, something may be prepared
            self._errors[""] = error
            if isinstance(error, errors.Conflict):
                self._registration.invalidate_databases()
            if isinstance(error, errors.RayconsError) and not _may_be_written(error):
                return self._core.refused()
            return self._core.unanswered()
        if found is None:
            self._errors[""] = errors.OutcomeUnknown("it began a week ago, and was forgotten")
            return self._core.give_up()
        if found is Outcome.COMMIT:
            self._errors.clear()  # they did not prevent it
        return self._core.decided(found)

    def _name(self, participant: str) -> str:
        return str(Name(self._records.cluster, self._id, participant))

    # --- the answer -------------------------------------------------------------------------------

    def _raise_unless_committed(self) -> None:
        if self._heuristic_outcomes:
            raise self._partly_committed_error()
        waits_for = " and ".join(sorted(self._answer.unfinished))
        match self._answer.outcome:
            case Outcome.COMMIT if waits_for:
                raise self._error_of(errors.CommitUnfinished)(
                    f"the transaction is committed, but {waits_for} did not answer "
                    f"({self._reason()}) and will apply it once it is back: do not repeat it; "
                    f"`raycons transactions` shows {self._id} until then"
                )
            case Outcome.ABORT:
                raise self._aborted_error()
            case None:
                raise self._error_of(errors.OutcomeUnknown)(
                    f"it is not yet known whether the transaction is committed ({self._reason()}): "
                    + (
                        f"once the cluster answers, all of {self._id} is committed or all of it is "
                        "rolled back; until then its databases keep its locks"
                        if self._id
                        else "check its data before you retry"
                    )
                )

    def _error_of(self, kind: type[errors.RayconsError]) -> Callable[[str], errors.RayconsError]:
        """The constructor of `kind`; of a timeout, if a call was repeated until the time was up."""
        is_late = any(isinstance(each, Away | TimeoutError) for each in self._errors.values())
        return kind.timed_out if is_late else kind

    def _partly_committed_error(self) -> errors.PartlyCommitted:
        committed = self._answer.outcome is Outcome.COMMIT
        said = " and ".join(
            f"{name} ({self._participants[name].address}: {error})"
            for name, error in self._heuristic_outcomes.items()
        )
        return errors.PartlyCommitted(
            f"the transaction {self._id} is {'committed' if committed else 'rolled back'}, except "
            f"in {said}; compare what it should have changed in {' and '.join(self._writers)}"
        )

    def _aborted_error(self) -> errors.RayconsError:
        """The error for a transaction that is rolled back; its class depends on the reason."""
        reason = next(iter(self._errors.values()), None)
        kind: type[errors.RayconsError] = errors.Refused
        if reason is None:  # a resolver took this coordinator for dead
            kind = errors.Conflict
        elif isinstance(reason, Away | errors.OutcomeUnknown) or _is_unanswered(reason):
            kind = errors.Unavailable
        elif isinstance(reason, errors.RayconsError):
            kind = type(reason)
        make = kind.timed_out if isinstance(reason, TimeoutError) else kind
        error = make(f"the transaction was not committed: {self._reason()}")
        error.__cause__ = reason
        return error

    def _reason(self) -> str:
        for name, error in self._errors.items():
            said = str(error) or "it did not answer in time"
            return f"{name or 'raycons'}: {said}"
        return "another program ended it, because this one seemed to be dead; run it again"


def _is_unanswered(error: BaseException) -> bool:
    """Whether a call ran out of time, and its error does not say what became of it."""
    return isinstance(error, TimeoutError) and not isinstance(error, errors.RayconsError)


def _may_be_written(error: errors.RayconsError) -> bool:
    """Whether the cluster may hold the decision although the request for it raised this error.

    If the cluster is gone for good, the error is ClusterLost, and the outcome is its cause.
    """
    return isinstance(error, errors.OutcomeUnknown) or isinstance(
        error.__cause__, errors.OutcomeUnknown
    )
