"""The contract of a state machine, which deterministically applies a group's committed entries.

Rules of this interface
- `apply` and `query` depend only on the state and their arguments: no clock except the replicated
  time in the command, no randomness, no I/O, no iteration over sets or over dicts built from sets.
- All state is in the injected `State`, which stores it together with the applied index. The fields
  of a `Machine` are only derived from it; `load` rebuilds them after a restart or a snapshot.
- If a command breaks a rule of the application (a failed compare, a bad revision), the answer says
  so. An exception from `apply` is a bug: the replica stops, and the client gets no answer.
- Only the client decodes the answer of `apply`.
"""

import enum
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Protocol

import msgspec

# The newest format of commands that this release can decode. A group writes the newest format that
# all members can decode. `kv.formats` lists what each one added.
VERSION = 10
STAMPED_FORMAT = 10  # the first in which entries have `runtime.stamps`
DATE_BYTES = 8  # of the date with which a stamp begins


class Table(enum.IntEnum):
    """The two ordered tables of a group. Its state machines share them under different prefixes."""

    CURRENT = 0  # the current state
    HISTORY = 1  # earlier values that can still be read


class Wire(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A message in the format of the network and the log.

    Never reuse a tag for another type, and add new fields only at the end, with a default.
    """


class Command(msgspec.Struct, frozen=True, gc=False):
    """A committed command."""

    index: int
    term: int
    time_us: int  # replicated time, which never decreases
    version: int  # the format of `data`
    data: bytes
    retimed: bool = False  # `time_us` is an earlier entry's, and ahead of the proposer's clock
    stamp: bytes = b""  # see `with_stamp`


def with_stamp(command: bytes, stamp: bytes) -> bytes:
    """The data of an entry, from `STAMPED_FORMAT` on."""
    return b"%c%b%b" % (len(stamp), stamp, command)


def split_stamp(data: bytes) -> tuple[bytes, bytes]:
    """Undo `with_stamp`.

    >>> split_stamp(with_stamp(b"command", b"stamp"))
    (b'command', b'stamp')
    """
    end = 1 + data[0]
    return data[end:], data[1:end]


class State(Protocol):
    """An ordered map of bytes for each table. Reads see all earlier writes."""

    def get(self, table: Table, key: bytes) -> bytes | None:
        """The value of `key`, or None."""

    def get_all(self, table: Table, keys: Sequence[bytes]) -> list[bytes | None]:
        """Several `get` in one call, because a command can contain hundreds of puts."""

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        """Set `key` to `value`."""

    def put_all(self, table: Table, pairs: Mapping[bytes, bytes]) -> None:
        """Several `put` in one call."""

    def delete(self, table: Table, key: bytes) -> None:
        """Delete `key` if it exists."""

    def retract(self, table: Table, key: bytes) -> None:
        """Delete a key that is put only once, ever. If that was recently, it leaves no trace."""

    def clear(self, table: Table, keys: Sequence[bytes], end: bytes) -> None:
        """Delete `keys`, which are all that exist from the first of them to before `end`.

        Later scans then skip them together.
        """

    def scan(
        self, table: Table, start: bytes, end: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """The pairs from `start` to before `end`, in key order or in reverse.

        Do not use the iterator after the next write.
        """


Live = Callable[[Table, bytes, bytes], bool]
Notify = Callable[[bytes], None]
Readiness = Callable[[int], bool]
Ticket = int  # identifies a question that waits; the caller chooses it
Client = int  # identifies a connection of a client; the caller chooses it


class UserCode(Protocol):
    """What a member must also know about a machine that runs a user's code."""

    @property
    def has_timers(self) -> bool:
        """Whether `due_command` has commands that should be on time within milliseconds."""

    def note_role(self, term: int, *, is_leader: bool) -> None:
        """The member has learned of an election."""

    @property
    def can_serve(self) -> bool:
        """Whether its copy of the object is ready."""

    def distrust_queries(self) -> None:
        """Try queries in a child first, because the cluster could not afford a deadly one."""

    def note_time(self, time_us: int) -> None:
        """The following queries run at this replicated time."""

    def query_early(self, data: bytes) -> bytes:
        """As `query`, for an answer that may never be sent; b"" if it cannot be prepared."""

    def query_later(self, data: bytes, reply: Notify) -> None:
        """Answer a question for which `query` has returned b"", in a later turn."""

    def check_waiters(self, now: float) -> float:
        """Prepare `woken_tickets`; returns when to call both again, unless there is an event."""


class Machine(Protocol):
    """A deterministic state machine; see the rules at the head of this file.

    The defaults are those of a `NullMachine`.
    """

    @property
    def revision(self) -> int:
        """Counts the changes of the state that clients can see; it never falls."""
        return 0

    def load(self) -> None:
        """Rebuild the fields from the state, after a start or an installed snapshot."""
        return

    def readiness(self) -> Readiness | None:
        """A function that returns whether the entry with an index can be applied now.

        If not, ask again in a later turn. None: the machine is always ready.
        """
        return None

    def user_code(self) -> UserCode | None:
        """None unless the machine has a user's object."""
        return None

    def prepare(self, command: Command) -> bool:
        """Do a part of the work for the next command that does not depend on the state.

        Returns whether to call this again in another turn, and `apply` later. It is for very long
        commands, and has no effect on their result.
        """
        return False

    def apply(self, command: Command, tell: Notify | None = None) -> bytes:
        """Carry out a committed command and return its answer.

        If the answer to a long command is certain before the work is done, the machine may call
        `tell(answer)` once, to send it earlier; `apply` then returns the same answer. This is safe:
        the command is committed, and no read sees the state before `apply` returns. If this
        replica's store fails after `tell`, the answer is still true for the group.
        """
        return b""

    def query(self, data: bytes) -> bytes:
        """Answer a question about the current state, without changing it."""

    def long_poll(self, ticket: Ticket, data: bytes) -> bytes | None:
        """Answer a question about a future event; None: it has no answer yet.

        The question then waits under its ticket. A new question under the same ticket replaces it.
        """

    def delay_poll(self, ticket: Ticket) -> None:
        """A question has just arrived or woken, but `long_poll` is called for it only later."""
        return

    def cancel_poll(self, ticket: Ticket) -> None:
        """Remove a question whose answer is no longer needed."""
        return

    def poller_disconnected(self, ticket: Ticket) -> tuple[int, bytes] | None:
        """Remove a question because the connection of its client has ended.

        May return a delay in microseconds and a command. The leader proposes the command unless the
        client repeats the question within the delay.
        """
        return None

    def note_held_leases(self, client: Client, data: bytes) -> None:
        """A connected client reports what it holds in all; b"": nothing, or it disconnected."""
        return

    def note_leader(self, term: int) -> None:
        """This member has learned of the leader of a term, which may be itself."""
        return

    @property
    def is_resuming(self) -> bool:
        """Whether clients must wait, because the state may have what expired during a stop."""
        return False

    def leader_changed(self) -> None:
        """The group has a new leader. Precedes the first `keep_alive_command` of its term."""
        return

    def keep_alive_command(self, time_us: int, reaches: Callable[[Client], bool]) -> bytes | None:
        """A command that keeps what connected clients hold, though they are silent, or None.

        The leader proposes it before any command of `due_command`. `reaches` is whether the
        connection of a client still works.
        """
        return None

    def woken_tickets(self) -> Sequence[Ticket]:
        """The tickets of questions that may have an answer now; call `long_poll` for them again.

        That call may come after further commands. Until then, a ticket is not returned again.
        """
        return ()

    def due_command(self, time_us: int) -> bytes | None:
        """A command that the leader should propose now (expiry, sweeping), or None.

        The leader asks about once a second, at the time of `next_due_us`, and again after it has
        applied such a command.
        """
        return None

    @property
    def has_urgent_work(self) -> bool:
        """Whether `due_command` may have a command for which clients wait."""
        return False

    def next_due_us(self, time_us: int) -> int | None:
        """When to ask both again, as a replicated time after `time_us`; None: at any time."""
        return None

    def liveness(self) -> Live:
        """A function that returns whether a stored pair belongs to the logical state.

        It is False for pairs that wait for a sweep. The function describes the state at this
        moment, regardless of commands that are applied later.
        """
        return lambda table, key, value: False


class NullMachine(Machine):
    """Ignores every command, in a member that keeps no state, such as a separate proposer."""

    def query(self, data: bytes) -> bytes:
        """See Machine: never called, because clients ask replicas with a state."""
        raise NotImplementedError("this replica has no state")

    def long_poll(self, ticket: Ticket, data: bytes) -> bytes | None:
        return self.query(data)
