"""Questions that wait for the next change, or for a claim to be granted or lost.

A question waits under a ticket. Each command marks the tickets whose questions it may have
answered. To find them takes one look-up for each changed key, not a loop over all tickets.
"""

from collections.abc import Iterable

from raycons.runtime.state_machines.contract import Ticket
from raycons.runtime.state_machines.kv.claims import ClaimId
from raycons.runtime.state_machines.kv.commands import Failed, FailureCode
from raycons.runtime.state_machines.kv.coordination import (
    ChangesDone,
    ChangesPart,
    ClaimsListed,
    ClaimState,
    DeadLetters,
    DeletedCount,
    GetChanges,
    GetClaimState,
    GetDeletedCount,
    LeasesRenewed,
    QueueLengths,
    WaitForLeaseEnd,
)
from raycons.runtime.state_machines.kv.etcd.messages import GetEvents, ProgressRequested
from raycons.runtime.state_machines.kv.formats import Question, Reply
from raycons.runtime.state_machines.kv.keys import after_prefix
from raycons.runtime.state_machines.kv.mvcc.recent import overlaps_watch
from raycons.runtime.state_machines.kv.queues.messages import (
    GetItemState,
    ItemsListed,
    ItemState,
    ItemStatus,
    ListSchedules,
    SchedulesListed,
)
from raycons.runtime.state_machines.kv.stats.messages import (
    HoldersListed,
    LimitsListed,
    QueuesListed,
    Ttls,
)

_Span = tuple[bytes, bytes]


class Waiters:
    """The tickets of all questions that wait at this replica, by subject."""

    def __init__(self) -> None:
        self.woken: dict[Ticket, None] = {}  # the questions to ask again, in order
        # Up to this revision, nothing happened that the woken questions are about; 0: unknown.
        self.quiet_until = 0
        self.taken: dict[Ticket, int] = {}  # by `take_woken`, each with its own `quiet_until`
        self.hurried: set[Ticket] = set()  # woken ones that get an answer also without news
        self._pollers: dict[int, dict[Ticket, None]] = {}
        self._questions: dict[Ticket, Question] = {}
        self._keys: dict[bytes, dict[Ticket, None]] = {}
        self._prefixes: dict[bytes, dict[Ticket, None]] = {}
        self._lengths: dict[int, int] = {}  # length of prefixes -> number of prefixes
        # ranges that are neither a key nor a prefix
        self._spans: dict[_Span, dict[Ticket, None]] = {}
        self._claims: dict[ClaimId, dict[Ticket, None]] = {}
        self._leases: dict[int, dict[Ticket, None]] = {}
        self._deletions: dict[int, dict[Ticket, None]] = {}
        self._items: dict[int, dict[Ticket, None]] = {}  # by item id
        self._schedules: dict[Ticket, None] = {}

    def __len__(self) -> int:
        return len(self._questions)

    def add(self, ticket: Ticket, question: Question) -> None:
        """Add a question that has no answer yet."""
        self._questions[ticket] = question
        if isinstance(question, GetEvents):
            self._pollers.setdefault(question.poller, {})[ticket] = None
        match question:
            case WaitForLeaseEnd(lease):
                self._leases.setdefault(lease, {})[ticket] = None
            case GetDeletedCount(deletion):
                self._deletions.setdefault(deletion, {})[ticket] = None
            case GetItemState(_, item_id):
                self._items.setdefault(item_id, {})[ticket] = None
            case ListSchedules():
                self._schedules[ticket] = None
            case GetClaimState(lease, number):
                self._claims.setdefault((lease, number), {})[ticket] = None
            case GetChanges(key, None):
                self._keys.setdefault(key, {})[ticket] = None
            case GetChanges(key, end) if end == after_prefix(key):
                if key not in self._prefixes:
                    self._prefixes[key] = {}
                    self._lengths[len(key)] = self._lengths.get(len(key), 0) + 1
                self._prefixes[key][ticket] = None
            case GetChanges(key, end):
                self._spans.setdefault((key, end or b""), {})[ticket] = None

    def get(self, ticket: Ticket) -> Question | None:
        """The question that waits under the ticket."""
        return self._questions.get(ticket)

    def remove(self, ticket: Ticket) -> None:
        """Remove a question that was answered, or whose answer is no longer needed."""
        self.woken.pop(ticket, None)
        self.taken.pop(ticket, None)
        question = self._questions.pop(ticket, None)
        if isinstance(question, GetEvents):
            self.hurried.discard(ticket)
            _remove_ticket(self._pollers, question.poller, ticket)
        match question:
            case WaitForLeaseEnd(lease):
                _remove_ticket(self._leases, lease, ticket)
            case GetDeletedCount(deletion):
                _remove_ticket(self._deletions, deletion, ticket)
            case GetItemState(_, item_id):
                _remove_ticket(self._items, item_id, ticket)
            case ListSchedules():
                del self._schedules[ticket]
            case GetClaimState(lease, number):
                _remove_ticket(self._claims, (lease, number), ticket)
            case GetChanges(key, None):
                _remove_ticket(self._keys, key, ticket)
            case GetChanges(key, end) if end == after_prefix(key):
                if _remove_ticket(self._prefixes, key, ticket):
                    self._lengths[len(key)] -= 1
                    if not self._lengths[len(key)]:
                        del self._lengths[len(key)]
            case GetChanges(key, end):
                _remove_ticket(self._spans, (key, end or b""), ticket)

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
        woken, watched, prefixes, spans = (
            self.woken,
            self._keys,
            self._prefixes,
            self._spans.items(),
        )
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

    def wake_deletions(self, deletions: Iterable[int]) -> None:
        """Wake the questions about these range deletions, whose keys are all counted."""
        for deletion in deletions:
            self.woken.update(self._deletions.get(deletion, ()))

    def wake_claims(self, claims: Iterable[ClaimId]) -> None:
        """Wake the questions about these claims, which were granted or ended."""
        if self._claims:
            for claim in claims:
                self.woken.update(self._claims.get(claim, ()))

    def wake_items(self, item_ids: Iterable[int]) -> None:
        """Wake the questions about these items, which have left their queues or were
        dead-lettered.
        """
        if self._items:
            for item_id in item_ids:
                self.woken.update(self._items.get(item_id, ()))

    def wake_schedules(self) -> None:
        """Wake the questions about schedules, of which one was set or deleted."""
        self.woken.update(self._schedules)

    def wake_leases(self, leases: Iterable[int]) -> None:
        """Wake the questions about these leases, which ended."""
        for lease in leases:
            self.woken.update(self._leases.get(lease, ()))


def _remove_ticket(waiting: dict, subject: object, ticket: Ticket) -> bool:  # type: ignore[type-arg]
    """Remove a ticket; returns whether it was the last one of its subject."""
    tickets = waiting[subject]
    del tickets[ticket]
    if not tickets:
        del waiting[subject]
    return not tickets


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
        case ChangesPart():
            return True
        case ClaimState(token, waits):
            known = asked.token if isinstance(asked, GetClaimState) else 0
            return not waits and (not token or token != known)
        case ProgressRequested() | ClaimsListed() | QueueLengths() | DeadLetters() | ItemsListed():
            return True
        case QueuesListed() | HoldersListed() | LimitsListed() | Ttls():
            return True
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
