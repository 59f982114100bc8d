"""The stored form of claims, and those that ended with their lease.

    CURRENT  0A token (8)        a claim that ended with its lease, as msgpack

Its owner may live, and finish its work when it reaches the cluster again. The work counts if nobody
has claimed the same name, or the same item of a queue, since (`format3.ResumeClaim`).
"""

import enum

import msgspec
from msgspec.structs import astuple
from sortedcontainers import SortedDict

from raycons.runtime.state_machines.contract import State, Table

_CURRENT = Table.CURRENT
_EXPIRED = b"\x0a"
_AFTER_EXPIRED = b"\x0b"

_MAX_EXPIRED = 4096  # the newest claims are kept. Part of the log's format

_encode = msgspec.msgpack.Encoder().encode


class Sharing(enum.IntEnum):
    """What an item has in common with others, which may cause its return; see `TakeShared`."""

    NOTHING = 0
    PROCESS = 1
    CALL = 2  # and therefore the time limit, too


class StoredClaim(msgspec.Struct, array_like=True, gc=False):
    """A claim in its stored form."""

    name: bytes
    units: int
    capacity: int
    at_most_us: int
    position: int  # among all claims of the group
    token: int = 0  # 0: it waits
    since_us: int = 0  # the replicated time when it was granted, or began to wait
    item: int = 0  # the id of the queue's item that it holds; 0: none
    most_deliveries: int = 0  # the limit for that item
    delays_us: tuple[int, ...] = ()  # after which that item is free again; see `TakeMany`
    sharing: Sharing = Sharing.NOTHING

    def encode(self) -> bytes:
        """Its record, which ends as in earlier formats if the later fields have their defaults."""
        return _encode(self if self.sharing else astuple(self)[: -1 if self.delays_us else -2])


class ExpiredClaims:
    """Granted claims that ended with their lease, until somebody else claims the same."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._claims: SortedDict[int, StoredClaim] = SortedDict()  # by token
        self._tokens: dict[tuple[bytes, int], set[int]] = {}  # by name and item

    def __len__(self) -> int:
        return len(self._claims)

    def load(self) -> None:
        self._claims, self._tokens = SortedDict(), {}
        decode = msgspec.msgpack.Decoder(StoredClaim).decode
        for _, stored in self._state.scan(_CURRENT, _EXPIRED, _AFTER_EXPIRED):
            self._index(decode(stored))

    def add(self, held: StoredClaim) -> None:
        """A granted claim ended with its lease."""
        self._index(held)
        self._state.put(_CURRENT, _key(held.token), held.encode())
        if len(self._claims) > _MAX_EXPIRED:
            self.take(self._claims.peekitem(0)[0])

    def take(self, token: int) -> StoredClaim | None:
        """Remove the claim with this token, and return it; None if it cannot be resumed."""
        held: StoredClaim | None = self._claims.pop(token, None)
        if held is not None:
            subject = held.name, held.item
            self._tokens[subject].remove(token)
            if not self._tokens[subject]:
                del self._tokens[subject]
            self._state.delete(_CURRENT, _key(token))
        return held

    def invalidate(self, held: StoredClaim) -> None:
        """Somebody was granted a new claim, so earlier ones on the same cannot be resumed."""
        for token in sorted(self._tokens.get((held.name, held.item), ())):
            self.take(token)

    def _index(self, held: StoredClaim) -> None:
        self._claims[held.token] = held
        self._tokens.setdefault((held.name, held.item), set()).add(held.token)


def _key(token: int) -> bytes:
    return _EXPIRED + token.to_bytes(8)
