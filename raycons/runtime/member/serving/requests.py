"""The requests that wait for their answers: commands, reads, and changes of the members.

A command waits for its entry (index and term), a read for the index that must be applied, and a
change for the configuration that completes it. When this replica stops being the leader, it answers
all commands in its log with "leadership lost", because they may still take effect.
"""

import heapq
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import EntryId, ReadContext, Term
from raycons.consensus.quorum import Index, ReplicaId
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import (
    AWAITED,
    COPIED,
    LOGGED,
    PROBED,
    Answer,
    MembershipChanged,
    Read,
    RefusalCode,
    Refused,
)
from raycons.runtime.state_machines.sessions.commands import split_answer
from raycons.runtime.transport.contract import ClientId

# A probe waits for a member that is further behind. If it waited for the client's own writes, the
# member in use would always look the slowest.
PROBE_LAG_ENTRIES = 64
MAX_PREPARED_BYTES = 1024 * 1024  # of answers that were prepared early
MAX_RECENT_BYTES = 4 * 1024 * 1024  # of `RecentAnswers`, which keeps at least one
ANSWER_OVERHEAD_BYTES = 256  # in memory

ClientRequest = tuple[ClientId, int]


class PendingCommand(msgspec.Struct, frozen=True, gc=False):
    """A command in the log, with its client."""

    term: Term
    client: ClientId
    request: int
    others: Sequence[ClientRequest] = ()  # the same of the later commands in a shared entry

    @property
    def origins(self) -> Sequence[ClientRequest]:
        """The client and request of each command in the entry."""
        return (self.client, self.request), *self.others


@dataclass(slots=True)
class PendingRead:
    """A read that waits for its confirmation, with its answer if it was prepared early."""

    client: ClientId
    read: Read
    answer: bytes = b""
    answer_holds: Index = 0  # the applied index at the time of `answer`; 0: there is no answer


class PendingChange(NamedTuple):
    """A change of the members in progress."""

    entry: EntryId
    client: ClientId
    request: int
    value: int
    finished: Callable[[Configuration], bool]


class RecentAnswers:
    """The answers of a replica's latest entries, in case they turn out to be its clients'.

    With separate roles, a chosen value can overtake the leader's `IndexAssigned`, because it
    arrives through a proxy. If the direct link is the slower one, that happens to every retry.
    """

    def __init__(self) -> None:
        self._answers: OrderedDict[EntryId, bytes] = OrderedDict()
        self._size_bytes = 0

    def add(self, entry: EntryId, answer: bytes) -> None:
        """An entry was applied for which no client is known to wait."""
        self._size_bytes += len(answer) + ANSWER_OVERHEAD_BYTES
        while self._answers and self._size_bytes > MAX_RECENT_BYTES:
            _, oldest = self._answers.popitem(last=False)
            self._size_bytes -= len(oldest) + ANSWER_OVERHEAD_BYTES
        self._answers[entry] = answer

    def get(self, entry: EntryId) -> bytes | None:
        """The entry's answer, if it is still here."""
        return self._answers.get(entry)


class PendingRequests:
    """The requests of clients that have no answer yet."""

    def __init__(self, ports: EnginePorts) -> None:
        self._ports = ports
        self.commands: dict[Index, PendingCommand] = {}
        self.recent_answers: RecentAnswers | None = None  # only with separate roles
        self.reads: dict[ReadContext, PendingRead] = {}
        self._last_context = 0
        self.runs_user_code = False  # in queries
        self._last_prepared = 0
        self._prepared_bytes = 0
        self._confirmed: list[tuple[Index, ReadContext]] = []  # a heap
        self.changes: list[PendingChange] = []
        self.transfers: list[ClientRequest] = []  # which wait for another leader

    def refuse(
        self, client: ClientId, request: int, code: int, leader: ReplicaId, message: str = ""
    ) -> None:
        self._ports.respond(client, Refused(request, code, leader, message))

    def forget_client(self, client: ClientId) -> list[Read]:
        """Remove and return a disconnected client's reads. Its commands still take effect."""
        lost = [context for context, one in self.reads.items() if one.client == client]
        return [found.read for context in lost if (found := self._take_read(context)) is not None]

    # --- commands ---------------------------------------------------------------------------------

    def count_commands(self) -> int:
        """The number of commands that wait for their entries."""
        return sum(1 + len(waiting.others) for waiting in self.commands.values())

    def answer_command(self, index: Index, term: Term, body: bytes) -> None:
        waiting = self.commands.pop(index, None)
        if waiting is None:
            return
        if waiting.term != term:  # an entry of another leader replaced it: it never takes effect
            self._refuse_command(waiting, RefusalCode.UNAVAILABLE, 0, "overwritten")
        elif waiting.others:
            asked = waiting.origins
            for (client, request), own in zip(asked, split_answer(body, len(asked)), strict=True):
                self._ports.respond(client, Answer(request, own))
        else:
            self._ports.respond(waiting.client, Answer(waiting.request, body))

    def _refuse_command(
        self, waiting: PendingCommand, code: RefusalCode, leader: ReplicaId, message: str = ""
    ) -> None:
        for client, request in waiting.origins:
            self.refuse(client, request, code, leader, message)

    def refuse_if_shared(self, index: Index) -> None:
        """The format of this entry is too old for several commands, so their clients must retry.

        With separate roles, a replica can learn of a new format before the leader does.
        """
        if self.commands[index].others:
            self._refuse_command(self.commands.pop(index), RefusalCode.LEADERSHIP_LOST, 0)

    def commands_skipped(self, through: Index) -> None:
        """A snapshot up to `through` was installed, which does not include the answers."""
        for index in [index for index in self.commands if index <= through]:
            self._refuse_command(self.commands.pop(index), RefusalCode.LEADERSHIP_LOST, 0)

    # --- reads ------------------------------------------------------------------------------------

    def add_read(self, client: ClientId, read: Read) -> ReadContext:
        """Add a read, which waits for a confirmation of the returned context."""
        self._last_context += 1
        self.reads[self._last_context] = PendingRead(client, read)
        return self._last_context

    def confirm_read(self, context: ReadContext, index: Index) -> None:
        """The read can be answered once `index` is applied."""
        if context in self.reads:
            if self.reads[context].read.level == PROBED:
                index -= PROBE_LAG_ENTRIES
            heapq.heappush(self._confirmed, (index, context))

    def prepare_reads(self, applied: Index, query: Callable[[bytes], bytes]) -> None:
        """Prepare the answers of new reads while others confirm them, up to a memory limit."""
        for context in range(self._last_prepared + 1, self._last_context + 1):
            waiting = self.reads.get(context)
            if waiting is None or waiting.read.level in (AWAITED, COPIED, LOGGED, PROBED):
                continue
            if self._prepared_bytes < MAX_PREPARED_BYTES:
                waiting.answer, waiting.answer_holds = query(waiting.read.payload), applied
                self._prepared_bytes += len(waiting.answer)
        self._last_prepared = self._last_context

    def take_readable(self, applied: Index) -> list[tuple[ClientId, Read, bytes | None]]:
        """The confirmed reads that can be answered now, each with its prepared answer, if any.

        A prepared answer is valid if the read's index was already applied at that time: it then
        includes everything that was acknowledged before the read began, and only committed entries.
        """
        taken = []
        while self._confirmed and self._confirmed[0][0] <= applied:
            index, context = heapq.heappop(self._confirmed)
            found = self._take_read(context)
            if found is not None:
                answer = found.answer if found.answer_holds >= index > 0 else None
                taken.append((found.client, found.read, answer))
        return taken

    def _take_read(self, context: ReadContext) -> PendingRead | None:
        found = self.reads.pop(context, None)
        if found is not None:
            self._prepared_bytes -= len(found.answer)
        return found

    def fail_read(self, context: ReadContext, leader: ReplicaId, reason: str) -> None:
        found = self._take_read(context)
        if found is not None:
            code = RefusalCode.NOT_LEADER if leader else RefusalCode.UNAVAILABLE
            if found.answer and self.runs_user_code:  # the client counts the attempts that have run
                code = RefusalCode.LEADERSHIP_LOST
            self.refuse(found.client, found.read.request, code, leader, reason)

    def fail_confirmed_reads(self, reason: str) -> None:
        """Refuse the confirmed reads, whose index may never be reached."""
        for _, context in self._confirmed:
            self.fail_read(context, 0, reason)
        self._confirmed = []

    # --- changes ----------------------------------------------------------------------------------

    def configuration_applied(self, index: Index, configuration: Configuration) -> None:
        """Answer the changes that a committed configuration completes."""
        still: list[PendingChange] = []
        for change in self.changes:
            if index >= change.entry.index and change.finished(configuration):
                done = MembershipChanged(change.request, index, change.value)
                self._ports.respond(change.client, done)
            else:
                still.append(change)
        self.changes = still

    def transfers_ended(self, leader: ReplicaId) -> None:
        """Answer all transfers: they succeeded with the new `leader`; 0: they failed."""
        for client, request in self.transfers:
            if leader:
                self._ports.respond(client, MembershipChanged(request, 0, leader))
            else:
                self.refuse(client, request, RefusalCode.UNAVAILABLE, 0, "the transfer timed out")
        self.transfers = []

    # --- loss of leadership -----------------------------------------------------------------------

    def leadership_lost(self, leader: ReplicaId) -> None:
        """Answer all requests, whose entries may or may not commit; the clients must retry."""
        for waiting in self.commands.values():
            self._refuse_command(waiting, RefusalCode.LEADERSHIP_LOST, leader)
        self.commands.clear()
        for change in self.changes:
            self.refuse(change.client, change.request, RefusalCode.LEADERSHIP_LOST, leader)
        self.changes = []
