"""Questions that wait for an answer of the state machine, from watches and from waiting claims.

A question waits until it has an answer, the client disconnects, or `LONG_POLL_S` have passed. In
the last case the answer contains the revision up to which nothing happened, and the client
continues from there. Members never send changes without a question, so a slow client delays no
others. Answers are computed only as fast as the clients read them (see `pacing`).

A question can also show that its client is alive. If the client's connection ends, the state
machine returns a command, which the leader proposes unless the client repeats the question within a
grace period. With separate roles, the client may have repeated it at another replica. So a replica
forwards the command only if it has seen the client's process end.
"""

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from raycons.consensus.contract import NEVER
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import AWAITED, LONG_POLL_S, Answer, Read, RefusalCode, Refused
from raycons.runtime.member.serving.pacing import AnswerPacer
from raycons.runtime.state_machines.contract import Machine, Ticket
from raycons.runtime.transport.contract import ClientId

MAX_WAITING = 50_000  # questions at one member
REFUSED_S = 0.1  # the pause before a refused command of `due_revocations` is proposed again


class _NewPoll(NamedTuple):
    ticket: Ticket
    read: Read
    since: float


class _WaitingPoll(NamedTuple):
    client: ClientId
    read: Read
    until: float


class _PendingRevocation(NamedTuple):
    due: float
    command: bytes


class PendingPolls:
    """The questions that wait at one member."""

    def __init__(self, machine: Machine, ports: EnginePorts) -> None:
        self._machine = machine
        self._ports = ports
        self._user_code = machine.user_code()
        self._check_at = NEVER  # the conditions of a user's object
        self.hold_s = LONG_POLL_S
        self.sees_all_questions = True  # False: a client that has left may ask another member
        self._asked: dict[Ticket, _WaitingPoll] = {}
        self._of_client: dict[ClientId, set[Ticket]] = {}
        self._ends: deque[tuple[float, Ticket]] = deque()
        self._woken: set[Ticket] = set()  # not asked again yet
        self._pacer: AnswerPacer[_NewPoll | Ticket] = AnswerPacer(ports, self._handle)
        self._last_ticket = 0
        # by question, for the connections that were lost in this turn: grace period and command
        self._lost: dict[bytes, tuple[int, bytes]] = {}
        # the connections that were lost earlier, and are in their grace period
        self._deaths: dict[bytes, _PendingRevocation] = {}
        self.in_use = False  # whether `serve`, `due_revocations` and `next_deadline` have work

    def _update_use(self) -> None:
        """Every public method that changes these collections ends with this."""
        self.in_use = bool(self._asked or self._lost or self._deaths or self._pacer.waiting)

    def note_alive(self, read: Read) -> None:
        """A client asked a question, possibly again, so it is alive."""
        if self._lost or self._deaths:
            self._lost.pop(read.payload, None)
            self._deaths.pop(read.payload, None)
            self._update_use()

    def _new_ticket(self) -> Ticket:
        self._last_ticket += 1
        return self._last_ticket

    def add(self, client: ClientId, read: Read, now: float) -> None:
        """Answer the question, or let it wait if it has no answer yet."""
        self.note_alive(read)
        ticket = self._new_ticket()
        if self._pacer.has_room(client):
            self._ask(client, ticket, read, now)
        elif self._pacer.waiting >= MAX_WAITING:
            self._refuse_overloaded(client, read)
        else:
            self._machine.delay_poll(ticket)
            self._pacer.submit(client, _NewPoll(ticket, read, now), now)
        self._update_use()

    def _refuse_overloaded(self, client: ClientId, read: Read) -> None:
        text = f"its limit is {MAX_WAITING} pending long polls"
        self._ports.respond(client, Refused(read.request, RefusalCode.OVERLOADED, 0, text))

    def _handle(self, client: ClientId, question: _NewPoll | Ticket, now: float) -> None:
        if isinstance(question, _NewPoll):
            if self._pacer.sheds(client, question.read, now - question.since):
                self._machine.cancel_poll(question.ticket)
            else:
                self._ask(client, question.ticket, question.read, now)
        elif question in self._asked:
            self._ask_again(question, now)

    def _ask(self, client: ClientId, ticket: Ticket, read: Read, now: float) -> None:
        answer = self._machine.long_poll(ticket, read.payload)
        if answer is not None:
            self._pacer.send(client, Answer(read.request, answer), now)
            self._serve_woken(now)  # a question may ask for the answer to another one
        elif len(self._asked) >= MAX_WAITING:
            self._machine.cancel_poll(ticket)
            self._refuse_overloaded(client, read)
        else:
            self._asked[ticket] = _WaitingPoll(client, read, now + self.hold_s)
            self._of_client.setdefault(client, set()).add(ticket)
            self._ends.append((now + self.hold_s, ticket))

    def disconnected(
        self, client: ClientId, died: bool = False, reads: Sequence[Read] = ()
    ) -> None:
        """The client's connection ended; `died`: it will not return, so there is no grace period.

        `reads` are the client's questions that were not confirmed yet.
        """
        lost = [
            (ticket, self._asked.pop(ticket).read)
            for ticket in sorted(self._of_client.pop(client, ()))
        ]
        delayed = self._pacer.forget(client)
        new = [(each.ticket, each.read) for each in delayed if isinstance(each, _NewPoll)]
        new += [(self._new_ticket(), read) for read in reads if read.level == AWAITED]
        for ticket, read in new:
            self._machine.long_poll(ticket, read.payload)
        for ticket, read in (*lost, *new):
            self._woken.discard(ticket)
            death = self._machine.poller_disconnected(ticket)
            if death is not None and (died or self.sees_all_questions):
                grace_us, command = death
                self._lost[read.payload] = (0 if died else grace_us, command)
        self._update_use()

    def leadership_lost(self, leader: ReplicaId) -> None:
        """Redirect all clients to the new leader, which must know the connected clients."""
        for ticket, (client, read, _) in self._asked.items():
            self._machine.cancel_poll(ticket)
            self._ports.respond(client, Refused(read.request, RefusalCode.NOT_LEADER, leader))
        for client, new in self._pacer.take_all():
            if isinstance(new, _NewPoll):
                self._machine.cancel_poll(new.ticket)
                self._ports.respond(
                    client, Refused(new.read.request, RefusalCode.NOT_LEADER, leader)
                )
        self._asked.clear()
        self._woken.clear()
        self._of_client.clear()
        self._lost.clear()
        self._deaths.clear()
        self._update_use()

    def next_deadline(self) -> float:
        """When to call `serve` and `due_revocations`, if no event comes first."""
        due = self._ends[0][0] if self._ends else NEVER
        deaths = (death.due for death in self._deaths.values())
        return min([due, self._check_at, self._pacer.resume_at, *deaths])

    def due_revocations(self, now: float) -> list[bytes]:
        """The commands to propose for clients whose grace period has ended, each returned once."""
        over = [question for question, death in self._deaths.items() if death.due <= now]
        commands = [self._deaths.pop(question).command for question in over]
        self._update_use()
        return commands

    def revocation_refused(self, command: bytes, now: float) -> None:
        """The leader refused a command of `due_revocations`, which returns it again later."""
        self._deaths[command] = _PendingRevocation(now + REFUSED_S, command)
        self._update_use()

    def serve(self, now: float) -> None:
        """Answer the questions that have an answer now, or have waited for the maximum time."""
        for question, (grace_us, command) in self._lost.items():
            self._deaths[question] = _PendingRevocation(now + grace_us / 1e6, command)
        self._lost.clear()
        if self._user_code is not None:
            self._check_at = self._user_code.check_waiters(now)
        self._serve_woken(now)
        while self._ends and self._ends[0][0] <= now:
            _, ticket = self._ends.popleft()
            if ticket in self._asked:
                self._pacer.submit(self._asked[ticket].client, ticket, now)
        if now >= self._pacer.resume_at:
            self._pacer.resume(now)
        self._update_use()

    def _serve_woken(self, now: float) -> None:
        for ticket in self._machine.woken_tickets():
            client = self._asked[ticket].client
            self._woken.add(ticket)
            if not self._pacer.has_room(client):
                self._machine.delay_poll(ticket)
            self._pacer.submit(client, ticket, now)

    def _ask_again(self, ticket: Ticket, now: float) -> None:
        """Answer a question if there is news, or if its time is up."""
        _, read, until = self._asked[ticket]
        answer = None
        if ticket in self._woken:
            self._woken.remove(ticket)
            answer = self._machine.long_poll(ticket, read.payload)
        if answer is None and now >= until:
            self._machine.cancel_poll(ticket)
            answer = self._machine.query(read.payload)
        if answer is not None:
            self._answer(ticket, answer, now)

    def _answer(self, ticket: Ticket, answer: bytes, now: float) -> None:
        client, read, _ = self._asked.pop(ticket)
        tickets = self._of_client[client]
        tickets.remove(ticket)
        if not tickets:
            del self._of_client[client]
        self._pacer.send(client, Answer(read.request, answer), now)
