"""Makes sure that the resolver can reach the databases of this process's transactions.

Rules of this file
- Before the first commit with a database, the resolver must have connected to it, and confirmed
  that it is the same database.
- After that, a resolver that cannot connect makes no transaction fail. The program stores its own
  connection settings for the resolver, and warns if those do not work either.
- An old connection stays open after its password has changed. So the stored settings are those of
  the newest connection, not those of the latest transaction.
"""

import asyncio
import time
import warnings
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any, NamedTuple

from raycons.errors import Unavailable
from raycons.features.transactions.participants import Participant
from raycons.features.transactions.records import StoredDatabase, TransactionRecords, participant_of
from raycons.features.transactions.second_loop import apply
from raycons.features.transactions.unreachable import UnreachableDatabases, unreachable_warning
from raycons.runtime.serialization.pickles import dumps

RECHECK_S = 10.0  # between two offers to a resolver that is locked out

# Asks the resolver why it does not reach the database of a pickled participant. "": it does.
# None: this process cannot ask it.
ReachabilityCheck = Callable[[bytes], Awaitable[str | None]]


class RegisteredRoute(NamedTuple):
    """The last way to a database that this process has offered to the cluster."""

    state: Any  # see `_state`
    identity: str | None
    precedence: str
    repeat_at: float  # if the resolver is locked out then
    failure: str  # why the resolver remained locked out, or ""


class DatabaseRegistry:
    """The databases that one process has introduced to one cluster."""

    def __init__(self, records: TransactionRecords) -> None:
        self.offers: dict[str, RegisteredRoute] = {}  # by address
        self.lockouts = UnreachableDatabases(records.kv)
        self._records = records

    async def is_due(self, participant: Participant) -> bool:
        """Whether `register` has to run before a transaction with this participant."""
        last = self.offers.get(participant.address)
        if last is None or last.identity != participant.identity:
            return True
        if self._is_locked_out(participant) and time.monotonic() >= last.repeat_at:
            return True
        if participant.precedence < last.precedence:
            return False
        return await apply(lambda it: bool(_state(it) != last.state), participant)

    async def register(
        self, participant: Participant, reaches: ReachabilityCheck, timeout_s: float
    ) -> None:
        """Store how to reach a database, unless the cluster has a better way.

        Raises Unavailable if the database is new, and the resolver does not reach it.
        """
        locked_out, pickled = self._is_locked_out(participant), await apply(dumps, participant)
        while True:
            async with asyncio.timeout(timeout_s):
                stored = await self._records.database(participant.address)
            if participant.identity is None:
                better, failure = pickled != stored.pickled, ""
            elif not await apply(partial(_has_identity, stored), participant):
                await _check(participant.address, reaches(pickled))
                better, failure = True, ""
            else:
                better, failure = await self._compare(
                    participant, pickled, stored, reaches, timeout_s
                )
            async with asyncio.timeout(timeout_s):
                if not better or await self._records.replace_database(stored, participant, pickled):
                    break
        self.offers[participant.address] = RegisteredRoute(
            await apply(_state, participant),
            participant.identity,
            participant.precedence,
            time.monotonic() + RECHECK_S * locked_out,
            failure,
        )

    def warn_of_unreachable(self, participants: Iterable[Participant]) -> None:
        """Warn of the databases from which the resolver is locked out."""
        for each in filter(self._is_locked_out, participants):
            offer = self.offers.get(each.address)
            if offer is not None and offer.failure:
                warnings.warn(
                    unreachable_warning(each.address, offer.failure), RuntimeWarning, stacklevel=1
                )

    def _is_locked_out(self, participant: Participant) -> bool:
        return participant.identity is not None and participant.address in self.lockouts.reasons

    async def _compare(
        self,
        participant: Participant,
        pickled: bytes,
        stored: StoredDatabase,
        reaches: ReachabilityCheck,
        timeout_s: float,
    ) -> tuple[bool, str]:
        """Whether the participant should replace the stored one; and why neither works, or ""."""
        ask = partial(_ask_resolver, reaches, timeout_s)
        lockout = self.lockouts.reasons.get(participant.address, "")
        if pickled != stored.pickled and participant.precedence >= stored.precedence:
            reason = await ask(pickled)
            return not reason, (reason or "") if lockout else ""
        if not lockout:
            return False, ""
        reason = await ask(stored.pickled)  # the database may have been down
        if reason and pickled != stored.pickled and await ask(pickled) == "":
            return True, ""
        return False, lockout if reason is None else reason


async def _check(address: str, answer: Awaitable[str | None]) -> None:
    reason = await answer  # this takes seconds if Ray has to start the resolver
    if reason:
        raise Unavailable(
            f"the resolver cannot reach {address}, so it could not finish the transaction if this "
            f"program died: {reason}"
        )


async def _ask_resolver(reaches: ReachabilityCheck, timeout_s: float, pickled: bytes) -> str | None:
    """The resolver's answer; None if there is none in time."""
    try:
        async with asyncio.timeout(timeout_s) as limit:
            return await reaches(pickled)
    except Unavailable:
        return None
    except TimeoutError:
        if not limit.expired():
            raise
        return None


def _has_identity(stored: StoredDatabase, participant: Participant) -> bool:
    """Whether this process can read the stored database, and it is that of the participant."""
    try:
        return participant_of(stored.pickled).identity == participant.identity
    except Exception:  # noqa: BLE001 - unpickling may raise anything
        return False


def _state(participant: Participant) -> Any:
    """What pickle would write, which takes longer to write than to compare."""
    return participant.__reduce_ex__(4)
