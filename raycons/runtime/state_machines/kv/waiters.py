"""Questions that wait for the next change, or for a claim to be granted or lost.

A question waits under a ticket. Each command marks the tickets whose questions it may have
answered. To find them takes one look-up for each changed key, not a loop over all tickets.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable
from typing import Any

from raycons.runtime.state_machines.contract import Ticket
from raycons.runtime.state_machines.kv.commands import Failed, FailureCode
from raycons.runtime.state_machines.kv.coordination import (
    ChangesDone,
    ClaimState,
    DeletedCount,
    GetChanges,
    GetClaimState,
    GetDeletedCount,
    LeasesRenewed,
    WaitForLeaseEnd,
)
from raycons.runtime.state_machines.kv.etcd.messages import GetEvents
from raycons.runtime.state_machines.kv.formats import Question, Reply
from raycons.runtime.state_machines.kv.keys import after_prefix
from raycons.runtime.state_machines.kv.mvcc.recent import overlaps_watch
from raycons.runtime.state_machines.kv.queues.messages import (
    GetItemState,
    ItemState,
    ItemStatus,
    ListSchedules,
    SchedulesListed,
)

_Index = dict[Any, dict[Ticket, None]]  # the tickets of each subject, in order


class Waiters:
    """The tickets of all questions that wait at this replica, by subject."""

    def __init__(self) -> None:
        self.woken: dict[Ticket, None] = {}  # the questions to ask again, in order
        # Up to this revision, nothing happened that the woken questions are about; 0: unknown.
        self.quiet_until = 0
        self.taken: dict[Ticket, int] = {}  # by `take_woken`, each with its own `quiet_until`
        self.hurried: set[Ticket] = set()  # woken ones that get an answer also without news
        self._questions: dict[Ticket, Question] = {}
        self._pollers: _Index = {}
        self._keys: _Index = {}
        self._prefixes: _Index = {}
        self._lengths: _Index = {}  # of these prefixes
        self._spans: _Index = {}  # ranges that are neither a key nor a prefix
        self._others: defaultdict[type, _Index] = defaultdict(dict)  # by the type of question

    def __len__(self) -> int:
        return len(self._questions)

    def add(self, ticket: Ticket, question: Question) -> None:
        """Add a question that has no answer yet."""
        self._questions[ticket] = question
        for index, subject in self._subjects(question):
            index.setdefault(subject, {})[ticket] = None

    def _subjects(self, question: Question) -> list[tuple[_Index, Hashable]]:
        """The indexes that list a question, each with its subject there."""
        found: list[tuple[_Index, Hashable]] = []
        if isinstance(question, GetEvents):
            found.append((self._pollers, question.poller))
        match question:
            case WaitForLeaseEnd(id) | GetDeletedCount(id) | GetItemState(_, id):
                found.append((self._others[type(question)], id))
            case ListSchedules():
                found.append((self._others[ListSchedules], None))
            case GetClaimState(lease, number):
                found.append((self._others[GetClaimState], (lease, number)))
            case GetChanges(key, None):
                found.append((self._keys, key))
            case GetChanges(key, end) if end == after_prefix(key):
                found += (self._prefixes, key), (self._lengths, len(key))
            case GetChanges(key, end):
                found.append((self._spans, (key, end)))
        return found

    def get(self, ticket: Ticket) -> Question | None:
        return self._questions.get(ticket)

    def remove(self, ticket: Ticket) -> None:
        """Remove a question that was answered, or whose answer is no longer needed."""
        self.woken.pop(ticket, None)
        self.taken.pop(ticket, None)
        self.hurried.discard(ticket)
        if (question := self._questions.pop(ticket, None)) is not None:
            for index, subject in self._subjects(question):
                del index[subject][ticket]
                if not index[subject]:
                    del index[subject]

    def take_woken(self) -> list[Ticket]:
        """The woken tickets, each only once until its question is asked again."""
        if not self.woken:
            return []
        tickets = [ticket for ticket in self.woken if ticket not in self.taken]
        self.taken.update(dict.fromkeys(tickets, self.quiet_until))
        self.woken = {}
        return tickets

    def wake_all(self) -> None:
        """Wake all questions, because the state was replaced."""
        self.woken = dict.fromkeys(self._questions)
        self.quiet_until = 0

    def wake_poller(self, poller: int) -> None:
        """Wake the questions of this poller, for an answer in any case."""
        tickets = self._pollers.get(poller, {})
        self.woken.update(tickets)
        self.hurried.update(tickets)

    def wake_followers(self) -> None:
        """The same for all that follow every change."""
        for poller, tickets in self._pollers.items():
            question = self._questions[next(iter(tickets))]
            if isinstance(question, GetEvents) and question.follows:
                self.wake_poller(poller)

    def begin_command(self, revision: int) -> None:
        """A command was applied after `revision`; the calls that follow say what it changed."""
        if not self.woken:
            self.quiet_until = revision

    def wake_keys(self, keys: Iterable[bytes]) -> None:
        """Wake the questions about these keys, which a command changed."""
        woken, watched, prefixes = self.woken, self._keys, self._prefixes
        spans = self._spans.items()
        for key in keys:
            if key in watched:
                woken.update(watched[key])
            for length in self._lengths:
                if key[:length] in prefixes:
                    woken.update(prefixes[key[:length]])
            for (start, end), tickets in spans:
                if start <= key and (not end or key < end):
                    woken.update(tickets)

    def wake_range(self, key: bytes, end: bytes) -> None:
        """Wake the questions about any key from `key` to before `end`, which were all deleted."""
        for ticket, question in self._questions.items():
            if isinstance(question, GetChanges) and overlaps_watch(question, key, end):
                self.woken[ticket] = None

    def wake(self, kind: type[Question], subjects: Iterable[Hashable]) -> None:
        """Wake the questions of this type about these deletions, claims, leases or items."""
        if index := self._others.get(kind):
            for subject in subjects:
                self.woken.update(index.get(subject, ()))


def ends_wait(reply: Reply, asked: Question) -> bool:
    """Whether `reply` contains the news that the question waits for.

    A question about a revision that this replica has not reached yet waits: the client has seen
    that revision at another replica.
    """
    if isinstance(asked, GetEvents) and not asked.waits:
        return True
    match reply:
        case ChangesDone(_, changes, _):
            return bool(changes) or (isinstance(asked, GetChanges) and bool(asked.place))
        case ClaimState(token, waits):
            known = asked.token if isinstance(asked, GetClaimState) else 0
            return not waits and (not token or token != known)
        case ItemStatus(stage):
            waits = isinstance(asked, GetItemState) and asked.waits
            return not waits or stage not in (ItemState.FREE, ItemState.DELAYED, ItemState.TAKEN)
        case SchedulesListed(schedules):
            ids = tuple(each.id for each in schedules)
            return not isinstance(asked, ListSchedules) or asked.known != ids
        case LeasesRenewed(ended):
            return bool(ended)
        case DeletedCount(_, finished):
            return finished
        case Failed(reason):
            return reason is not FailureCode.FUTURE_REVISION
        case _:  # a listing, or a part of a longer answer
            return True
