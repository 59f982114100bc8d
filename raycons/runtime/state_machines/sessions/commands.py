"""The commands and answers of the session table, in the format of the network and the log."""

from collections.abc import Iterable

import msgspec

from raycons.runtime.state_machines.contract import Wire

EXECUTE_TAG = 2
EXECUTED_TAG = 2  # answers have their own tags
SHARED_FORMAT = 6  # the first format of entries with `ExecuteAll`


# --- commands of a session, the data of COMMAND entries ------------------------------------------


class OpenSession(Wire, tag=1, frozen=True):
    """Register a session. A retry has the same `nonce`, and gets the session of the first try."""

    nonce: bytes  # 16 random bytes
    ttl_s: float


class Execute(Wire, tag=EXECUTE_TAG, frozen=True):
    """Carry out `body` once, even if this command arrives several times.

    `number` counts the session's commands from 1, and retries have the same number. Numbers may
    arrive out of order. The client will never retry numbers below `acknowledged`.
    """

    session: int
    number: int
    acknowledged: int
    body: msgspec.Raw  # the inner machine's command


class KeepAlive(Wire, tag=3, frozen=True):
    """Keep the session alive, and remove the answers below `acknowledged`."""

    session: int
    acknowledged: int


class CloseSession(Wire, tag=4, frozen=True):
    """End the session now."""

    session: int


class ExpireSessions(Wire, tag=5, frozen=True):
    """End expired sessions; the replicated time of the entry decides which ones.

    `limit` is the maximum number of sessions, the oldest first, to limit the work of one entry; 0:
    all.
    """

    limit: int = 0


class InternalCommand(Wire, tag=6, frozen=True):
    """A command of the group itself, such as a sweep, without a session."""

    body: msgspec.Raw


SessionCommand = OpenSession | Execute | KeepAlive | CloseSession | ExpireSessions | InternalCommand


# --- an entry that the commands of several sessions share -----------------------------------------


class SharedExecute(Wire, tag=EXECUTE_TAG, frozen=True):
    """An `Execute` whose body is a list of operations, each of which has one result."""

    session: int
    number: int
    acknowledged: int
    operations: tuple[msgspec.Raw, ...]


class ExecuteAll(Wire, tag=7, frozen=True):
    """Commands of different sessions, whose operations the inner machine gets as one command."""

    commands: tuple[SharedExecute, ...]


class ExecutedAll(Wire, tag=8, frozen=True):
    """The encoded `SessionAnswer` to each command of an `ExecuteAll`."""

    answers: list[bytes]


_encode = msgspec.msgpack.Encoder().encode
_decode_shared_answer = msgspec.msgpack.Decoder(ExecutedAll).decode


def encode_shared(commands: Iterable[bytes]) -> bytes:
    """The encoded `ExecuteAll` of encoded `Execute` commands."""
    return _encode((ExecuteAll.__struct_config__.tag, [*map(msgspec.Raw, commands)]))


def split_answer(answer: bytes, count: int) -> list[bytes]:
    """The answers to the `count` commands of an `ExecuteAll`; a refusal is one to each."""
    try:
        return _decode_shared_answer(answer).answers
    except msgspec.DecodeError:
        return [answer] * count


# --- answers --------------------------------------------------------------------------------------


class SessionOpened(Wire, tag=1, frozen=True):
    """The session's id, which the group never uses again."""

    session: int
    ttl_s: float


class Executed(Wire, tag=EXECUTED_TAG, frozen=True):
    """The inner machine's answer; the same bytes for every retry."""

    body: msgspec.Raw


class UnknownSession(Wire, tag=3, frozen=True):
    """The session does not exist, so nothing was done; an earlier attempt may have succeeded."""

    session: int


class AlreadyAcknowledged(Wire, tag=4, frozen=True):
    """The client has already acknowledged this number, so nothing was done."""

    number: int


class SessionOk(Wire, tag=5, frozen=True):
    """The session was renewed or closed, or the command has no result."""


class SessionTableFull(Wire, tag=6, frozen=True):
    """There is no room for another answer or another session, so nothing was done.

    There is room again when the client has acknowledged answers, or when other sessions have ended.
    The client may then retry with the same number.
    """

    message: str


class InvalidCommand(Wire, tag=7, frozen=True):
    """The command is invalid and changed nothing."""

    message: str


SessionAnswer = (
    SessionOpened
    | Executed
    | UnknownSession
    | AlreadyAcknowledged
    | SessionOk
    | SessionTableFull
    | InvalidCommand
)
