"""What a cluster stores about transactions, in its key-value store.

raycons/transactions/decided/ID        commit or abort; the first write decides
raycons/transactions/open/ID           the databases of a committed transaction, until all of
                                       them have committed it
raycons/transactions/aborted/ID        the databases of an aborted transaction that may still hold
                                       it, because they did not answer its coordinator
raycons/transactions/coordinators/ID   a process that coordinates; deleted soon after its death
raycons/transactions/known/ID          the same, but kept as long as decisions; a copy of the
                                       cluster's disks lacks those of later coordinators
raycons/transactions/databases/ADDRESS how to reach a database: a pickled participant
raycons/transactions/precedence/ADDRESS
                                       the `precedence` of that participant; absent means ""
raycons/transactions/unreached/ADDRESS why the resolver does not reach a database (`unreachable`)
raycons/transactions/marks             the store's revisions at past times, which show how old a
                                       decision is
raycons/transactions/forgotten         the last transaction whose decision was deleted
"""

import functools
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple
from urllib.parse import quote, unquote

import msgspec

from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.names import CoordinatorId, TransactionId
from raycons.consensus.commitment.recovery import Mark, forgettable
from raycons.errors import Conflict, OutcomeUnknown, RayconsError
from raycons.features.kv.entries import Entry
from raycons.features.kv.fencing import LeaseLike
from raycons.features.kv.handle import AsyncKv
from raycons.features.kv.transactions import Condition, Step, allow_on_full_disk
from raycons.features.transactions.participants import Participant
from raycons.runtime.client.claims.lease_manager import LeaseOwner
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.client.syncing import archived
from raycons.runtime.serialization.pickles import loads
from raycons.runtime.state_machines.kv.commands import Delete

ROOT = b"raycons/transactions/"
DECIDED = ROOT + b"decided/"
OPEN = ROOT + b"open/"
ABORTED = ROOT + b"aborted/"
COORDINATORS = ROOT + b"coordinators/"
KNOWN = ROOT + b"known/"
DATABASES = ROOT + b"databases/"
PRECEDENCE = ROOT + b"precedence/"
UNREACHED = ROOT + b"unreached/"
MARKS = ROOT + b"marks"
FORGOTTEN = ROOT + b"forgotten"

MARK_EVERY_S = 3600.0  # how often `delete_decisions` should run
COORDINATOR_BYTES = 7  # of an id; releases that store no KNOWN key have shorter ones
BATCH_SIZE = 500  # the most keys that one transaction deletes


class StoredDatabase(NamedTuple):
    """How the cluster reaches a database."""

    pickled: bytes  # empty if the cluster does not know the database
    precedence: str  # see `Participant`
    revision: int


class TransactionRecords:
    """Reads and writes the records of one cluster."""

    def __init__(self, client: AsyncClient) -> None:
        self.cluster = client.cluster  # its UUID
        self.kv: AsyncKv[bytes] = AsyncKv(client, "bytes")
        self._client = client
        self._forgetting_began = False  # whether FORGOTTEN exists

    async def archived(self, timeout_s: float | None) -> None:
        """Wait until the records survive the loss of all disks, if the cluster has an archive.

        A database must not act on one before. Raises OutcomeUnknown: they may still be archived.
        """
        try:
            await archived(self._client, timeout_s)
        except RayconsError as error:
            unknown = (
                OutcomeUnknown.timed_out if isinstance(error, TimeoutError) else OutcomeUnknown
            )
            raise unknown(str(error)) from error

    # --- decisions --------------------------------------------------------------------------------

    async def decide(
        self,
        id: TransactionId,
        outcome: Outcome,
        databases: Collection[str] = (),
        *,
        conditions: Iterable[Condition] = (),
        steps: Collection[Step] = (),
        timeout_s: float | None = None,
    ) -> Outcome | None:
        """Write the outcome if there is none, and return the one that holds.

        None: the decision may have been deleted since. This happens if the coordinator's host slept
        for a week in the middle of a commit. `databases` may hold work of the transaction. `steps`
        are carried out with a commit that is written now. Raises Conflict if `conditions` do not
        hold, or if the cluster has forgotten one of the databases, so that no resolver would look
        there; then nothing is written.
        """
        kv, key, commits = self.kv, DECIDED + id.encode(), outcome is Outcome.COMMIT
        known = [kv.key(_database_key(at)).version > 0 for at in databases if commits]
        remembered = kv.key(FORGOTTEN).value < id.encode()
        txn = kv.txn().when(kv.key(key).version == 0, remembered, *known, *conditions)
        txn.then(kv.op.put(key, outcome.encode()), *steps)
        txn.otherwise(kv.op.get(key), kv.op.get(FORGOTTEN))
        if databases:
            held = (OPEN if commits else ABORTED) + id.encode()
            txn.then(kv.op.put(held, msgspec.msgpack.encode(sorted(databases))))
        if not commits or {type(step.operation) for step in steps} == {Delete}:
            allow_on_full_disk(txn)
        if not self._forgetting_began:
            await self.last_deleted()
        done = await txn.commit(timeout=timeout_s)
        found, forgotten = (None, None) if done.succeeded else done.results
        if done.succeeded or isinstance(found, Entry):
            await self.archived(timeout_s)
            return _outcome(found) if isinstance(found, Entry) else outcome
        if isinstance(forgotten, Entry) and (forgotten.value or b"") >= id.encode():
            return None
        raise Conflict(
            "another program has changed what this transaction read from raycons, or had one of "
            "its databases forgotten"
        )

    async def abort_if_undecided(self, id: TransactionId) -> Outcome:
        """Write ABORT if there is no decision, and return the one that holds.

        For transactions that a database has held for less time than decisions are kept.
        """
        kv, key = self.kv, DECIDED + id.encode()
        txn = kv.txn().when(kv.key(key).version == 0).then(kv.op.put(key, Outcome.ABORT.encode()))
        allow_on_full_disk(txn)
        done = await txn.otherwise(kv.op.get(key)).commit()
        (found,) = done.results
        return _outcome(found) if isinstance(found, Entry) else Outcome.ABORT

    async def decisions(self, ids: Iterable[TransactionId]) -> dict[TransactionId, Outcome]:
        found = [await self.kv.get_entry(DECIDED + id.encode()) for id in ids]
        return {_last(entry): _outcome(entry) for entry in found if entry is not None}

    async def open(self) -> dict[TransactionId, list[str]]:
        """The committed transactions that may not have ended everywhere, with their databases."""
        return await self._read_outcomes(OPEN)

    async def aborted(self) -> dict[TransactionId, list[str]]:
        """The same for aborted ones, as far as their coordinators knew."""
        return await self._read_outcomes(ABORTED)

    async def _read_outcomes(self, prefix: bytes) -> dict[TransactionId, list[str]]:
        found = await self.kv.range(prefix=prefix)
        return {_last(entry): msgspec.msgpack.decode(entry.value or b"") for entry in found}

    async def close(self, ids: Sequence[TransactionId]) -> None:
        """Note that these transactions have ended everywhere."""
        await self._delete([prefix + id.encode() for id in ids for prefix in (OPEN, ABORTED)])

    async def delete_decisions(self, still_open: Collection[TransactionId]) -> None:
        """Delete decisions that nobody can ask for any more."""
        now, marks = time.time(), await self._marks()
        up_to = forgettable(marks, now)
        old: list[bytes] = []
        if up_to:
            # The keys begin with a time, so all old ones are in the first pages.
            async for entry in self.kv.scan(DECIDED, keys_only=True):
                if entry.mod_revision > up_to:
                    break
                if _last(entry) not in still_open:
                    old.append(entry.key)
        if old:
            await self._reject_up_to(old[-1])
            await self._delete(old)
        if up_to:
            await self._forget_coordinators(up_to)
        if marks and now - marks[-1].at < MARK_EVERY_S / 2:
            return  # the resolver has restarted
        kept = [mark for mark in marks if mark.revision >= up_to]
        revision = (await self.kv.range(prefix=MARKS)).revision
        await self.kv.put(MARKS, msgspec.msgpack.encode([*kept, Mark(now, revision)]))

    async def _forget_coordinators(self, up_to: int) -> None:
        kv = self.kv
        known = kv.scan(KNOWN, keys_only=True)
        for key in [entry.key async for entry in known if entry.mod_revision <= up_to]:
            is_old = kv.key(key).mod_revision < up_to + 1  # a living one may just have renewed it
            await kv.txn().when(is_old).then(kv.op.delete(key)).commit()

    async def _reject_up_to(self, decided: bytes) -> None:
        """Delete this decision, and accept no new one about it or about earlier transactions."""
        kv, last = self.kv, decided.removeprefix(DECIDED)
        forgotten = kv.key(FORGOTTEN)
        for earlier in (forgotten.version == 0, forgotten.value < last):
            txn = kv.txn().when(earlier)
            allow_on_full_disk(txn)
            await txn.then(kv.op.put(FORGOTTEN, last), kv.op.delete(decided)).commit()

    async def last_deleted(self) -> TransactionId:
        """The last transaction whose decision was deleted, or "".

        `decide` needs the record of it, because an absent value is not less than any other. So it
        is written here if there is none.
        """
        kv = self.kv
        txn = kv.txn().when(kv.key(FORGOTTEN).version == 0).then(kv.op.put(FORGOTTEN, b""))
        (found,) = (await txn.otherwise(kv.op.get(FORGOTTEN)).commit()).results
        self._forgetting_began = True
        return (found.value or b"").decode() if isinstance(found, Entry) else ""

    async def _marks(self) -> list[Mark]:
        return msgspec.msgpack.decode(await self.kv.get(MARKS, default=b"\x90"), type=list[Mark])

    async def _delete(self, keys: Sequence[bytes]) -> None:
        for first in range(0, len(keys), BATCH_SIZE):
            steps = map(self.kv.op.delete, keys[first : first + BATCH_SIZE])
            await self.kv.txn().then(*steps).commit()

    # --- who takes part ---------------------------------------------------------------------------

    async def register_coordinator(self, id: CoordinatorId, lease: LeaseLike) -> None:
        """List this process as a coordinator, for as long as the lease lasts."""
        key = COORDINATORS + id.encode()
        await self.kv.put(key, msgspec.msgpack.encode(LeaseOwner.this_process()), lease=lease)

    async def remember_coordinator(self, id: CoordinatorId) -> None:
        """Note that this cluster decides the coordinator's transactions, for `KEEP_S` from now."""
        await self.kv.put(KNOWN + id.encode(), b"")

    async def unknown(self, ids: Iterable[CoordinatorId]) -> set[CoordinatorId]:
        """Those of the coordinators that belong to another copy of this cluster."""
        recorded = (id for id in ids if len(id) == 2 * COORDINATOR_BYTES)
        return {id for id in recorded if await self.kv.get(KNOWN + id.encode()) is None}

    async def coordinators(self) -> dict[CoordinatorId, LeaseOwner]:
        found = await self.kv.range(prefix=COORDINATORS)
        return {
            _last(each): msgspec.msgpack.decode(each.value or b"", type=LeaseOwner)
            for each in found
        }

    async def database(self, address: str) -> StoredDatabase:
        """What the cluster has stored about a database."""
        entry = await self.kv.get_entry(_database_key(address))
        if entry is None:
            return StoredDatabase(b"", "", 0)
        precedence = await self.kv.get(_database_key(address, PRECEDENCE), default=b"")
        return StoredDatabase(entry.value or b"", precedence.decode(), entry.mod_revision)

    async def replace_database(
        self, stored: StoredDatabase, participant: Participant, pickled: bytes
    ) -> bool:
        """Store how to reach a database; returns False if `stored` is no longer current."""
        kv, key = self.kv, _database_key(participant.address)
        txn = kv.txn().when(kv.key(key).mod_revision == stored.revision)
        precedence = _database_key(participant.address, PRECEDENCE)
        txn.then(kv.op.put(key, pickled))
        txn.then(kv.op.put(precedence, participant.precedence.encode()))
        return (await txn.commit()).succeeded

    async def databases(self) -> Mapping[str, bytes]:
        """The pickled participants, by address."""
        found = await self.kv.range(prefix=DATABASES)
        return {unquote(_last(entry)): entry.value or b"" for entry in found}

    async def remove_database(self, address: str) -> bool:
        """Forget a database that will not return; returns whether it was known."""
        known = await self.kv.delete(_database_key(address))
        await self.kv.delete(_database_key(address, PRECEDENCE))
        return bool(known)


def participant_of(pickled: bytes) -> Participant:
    """What `replace_database` has stored."""
    participant = loads(pickled)
    assert isinstance(participant, Participant)
    return participant


@functools.lru_cache(1000)  # each decision needs it, and `quote` is slow
def _database_key(address: str, prefix: bytes = DATABASES) -> bytes:
    return prefix + quote(address, safe="").encode()


def _last(entry: Entry[bytes]) -> str:
    return entry.name.rpartition("/")[2]


def _outcome(entry: Entry[bytes]) -> Outcome:
    return Outcome((entry.value or b"").decode())
