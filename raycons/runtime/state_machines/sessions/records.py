"""The stored format of sessions, and their copy in memory.

    CURRENT  10 session                  mark (8) active_us (8) ttl_us (8) nonce (16)
    CURRENT  11 session number           mark (8) active_us (8) answer

Each stored answer includes the mark and the time of its command, so that a command needs one write.
A session's mark and last activity are the maximum over its record and its answers. Deleting an
answer loses nothing: only a later command can move the mark past it, and its own answer has the new
values.
"""

import struct
from dataclasses import dataclass, field

import msgspec

from raycons.runtime.state_machines.contract import State, Table

_CURRENT = Table.CURRENT
_SESSION = b"\x10"
_ANSWER = b"\x11"
_AFTER_ANSWERS = b"\x12"

_SESSION_KEY = struct.Struct(">cQ")
_ANSWER_KEY = struct.Struct(">cQQ")
_SESSION_RECORD = struct.Struct(">QQQ16s")
_ANSWER_HEADER = struct.Struct(">QQ")

# The overhead of an answer, on disk and in memory, so that the limit also holds for many small
# ones.
_ANSWER_OVERHEAD_BYTES = 64


class SessionSettings(msgspec.Struct, frozen=True):
    """The limits of the session table.

    All except `expired_at_once` affect the result of commands. So they must be the same on all
    replicas, and must not change while a log can be replayed.
    """

    min_ttl_s: float = 1.0  # a client's request is clamped to these limits
    max_ttl_s: float = 24 * 3600.0
    max_sessions: int = 65_536
    max_unacknowledged_bytes: int = 4 * 1024 * 1024  # above this, a session accepts no new commands
    expired_at_once: int = 256  # sessions that one entry ends, each with up to a thousand answers


@dataclass(slots=True, eq=False)
class Session:
    """One session; the state has the same values."""

    _state: State
    id: int
    nonce: bytes
    ttl_us: int
    active_us: int  # the replicated time of its last command
    mark: int = 0  # the client never retries lower numbers
    _held: dict[int, int] = field(default_factory=dict)  # number -> size of its stored answer
    held_bytes: int = 0

    @property
    def ends_us(self) -> int:
        """The replicated time after which the session has expired."""
        return self.active_us + self.ttl_us

    def refresh(self, acknowledged: int, time_us: int) -> None:
        """Update `mark` and `active_us` in memory, and delete the answers below the new mark.

        `save` or `cache_answer` stores the two values.
        """
        self.active_us = time_us
        if acknowledged > self.mark:
            self.mark = acknowledged
            held = self._held
            for number in [*held]:
                if number < acknowledged:
                    self._state.retract(_CURRENT, _ANSWER_KEY.pack(_ANSWER, self.id, number))
                    self.held_bytes -= held.pop(number)

    def save(self) -> None:
        """Store the session, without its answers."""
        self._state.put(
            _CURRENT,
            _SESSION_KEY.pack(_SESSION, self.id),
            _SESSION_RECORD.pack(self.mark, self.active_us, self.ttl_us, self.nonce),
        )

    def cache_answer(self, number: int, answer: bytes) -> None:
        """Store the answer to `number`, with the session's mark and activity."""
        self._state.put(
            _CURRENT,
            _ANSWER_KEY.pack(_ANSWER, self.id, number),
            _ANSWER_HEADER.pack(self.mark, self.active_us) + answer,
        )
        self._held[number] = size_bytes = len(answer) + _ANSWER_OVERHEAD_BYTES
        self.held_bytes += size_bytes

    def cached_answer(self, number: int) -> bytes | None:
        """The stored answer to `number`, if there is one."""
        if number not in self._held:
            return None
        stored = self._state.get(_CURRENT, _ANSWER_KEY.pack(_ANSWER, self.id, number))
        assert stored is not None, f"session {self.id} lost its answer to {number}"
        return stored[_ANSWER_HEADER.size :]

    def delete(self) -> None:
        for number in self._held:
            self._state.delete(_CURRENT, _ANSWER_KEY.pack(_ANSWER, self.id, number))
        self._state.delete(_CURRENT, _SESSION_KEY.pack(_SESSION, self.id))

    def _restore(self, number: int, stored: bytes) -> None:
        mark, active_us = _ANSWER_HEADER.unpack_from(stored)
        self.mark = max(self.mark, mark)
        self.active_us = max(self.active_us, active_us)
        self._held[number] = len(stored) - _ANSWER_HEADER.size + _ANSWER_OVERHEAD_BYTES
        self.held_bytes += self._held[number]


def is_session_key(key: bytes) -> bool:
    """Whether a key of CURRENT belongs to a session."""
    return _SESSION <= key < _AFTER_ANSWERS


def is_answer_key(key: bytes) -> bool:
    """Whether a key of CURRENT belongs to a stored answer."""
    return _ANSWER <= key < _AFTER_ANSWERS


def load_sessions(state: State) -> dict[int, Session]:
    """All stored sessions, in the order of their ids."""
    sessions: dict[int, Session] = {}
    for key, stored in state.scan(_CURRENT, _SESSION, _ANSWER):
        _, id = _SESSION_KEY.unpack(key)
        mark, active_us, ttl_us, nonce = _SESSION_RECORD.unpack(stored)
        sessions[id] = Session(state, id, nonce, ttl_us, active_us, mark)
    for key, stored in state.scan(_CURRENT, _ANSWER, _AFTER_ANSWERS):
        _, id, number = _ANSWER_KEY.unpack(key)
        sessions[id]._restore(number, stored)
    return sessions
