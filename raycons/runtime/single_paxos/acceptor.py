"""The process of an acceptor, which writes its state to disk before each answer.

Ray may run the constructor again at any time, so it only opens an existing store. The program that
starts the synod calls `make` once to create it. So an acceptor that lost its disk stays vacant.
Requests contain the nonce of the store, and an acceptor with a new store does not answer them.
"""

import asyncio
import logging
import os
import re
from typing import Any

import msgspec

from raycons.consensus.contract import Send
from raycons.consensus.paxos.messages import NO_BALLOT
from raycons.consensus.paxos.synod import Acceptor, AcceptorState, Keep, LearnerId
from raycons.consensus.quorum import AcceptorId
from raycons.errors import StoreCorrupt, StoreError, StoreLocked
from raycons.runtime.member.storage.kernel_syncer import make_syncer
from raycons.runtime.member.storage.syncer import Syncer, abort_process
from raycons.runtime.single_paxos.messaging import Messenger, synod_directory
from raycons.runtime.single_paxos.spec import AcceptorStatus, Envelope, SynodSpec, acceptor_name
from raycons.runtime.store import directory
from raycons.runtime.store.contract import Batch, Space

log = logging.getLogger(__name__)

STATE_KEY = b"acceptor"
REOPEN_AFTER_S = 0.5  # the pause before the next attempt to open a locked store
LOST_ADVICE = "a synod cannot replace an acceptor: it keeps working while the others form a quorum"
# The store's errors advise a new replica, which only a cluster can add.
_CLUSTER_ADVICE = re.compile(r"; [^;(]*replica [^;(]*\w")


class AcceptorProcess:
    """One acceptor, on the event loop of its actor."""

    def __init__(self, spec: SynodSpec, id: AcceptorId) -> None:
        self._spec = spec
        self._id = id
        self._learners = tuple(spec.learner_ids())
        self._post = Messenger(spec, id, acceptor_name(id))
        self._held: directory.MemberDirectory | None = None
        self._store: Any = None
        self._role = Acceptor(self._learners, AcceptorState())
        self._reason = ""
        self._syncer: Syncer | None = None
        self._durable = 0
        self._waiters: list[tuple[int, asyncio.Future[None]]] = []
        self._opening: asyncio.Task[None] | None = None

    # --- the store --------------------------------------------------------------------------------

    async def make(self) -> int:
        """Create the store; returns its nonce. Raises StoreError if there is one already."""
        root, name, uuid = synod_directory(self._spec).parent, self._spec.name, self._spec.uuid
        await asyncio.to_thread(
            directory.create, root, cluster_name=name, cluster_id=uuid, replica=self._id
        )
        await self._ensure_open()
        if self._held is None:
            raise StoreError(f"acceptor {self._id} cannot open what it made: {self._reason}")
        return self._held.identity.nonce

    async def _ensure_open(self) -> bool:
        """Open the store if necessary; returns whether it is open."""
        if self._store is None:
            if self._opening is None:
                self._opening = asyncio.ensure_future(self._open())
            await asyncio.shield(self._opening)
        return self._store is not None

    async def _open(self) -> None:
        loop = asyncio.get_running_loop()
        root, name = synod_directory(self._spec).parent, self._spec.name
        while self._store is None:
            held: directory.MemberDirectory | None = None
            try:
                held = await loop.run_in_executor(None, directory.open, root, name, self._id)
                store = await loop.run_in_executor(None, held.open_store)
                found = store.get(Space.META, STATE_KEY)
            except StoreLocked as error:
                self._reason = str(error)
                if held is not None:
                    held.close()
                await asyncio.sleep(REOPEN_AFTER_S)
                continue
            except StoreError as error:
                self._reason = _CLUSTER_ADVICE.sub(f"; {LOST_ADVICE}", str(error))
                log.warning("event=vacant acceptor=%d reason=%s", self._id, self._reason)
                if held is not None:
                    if isinstance(error, StoreCorrupt):
                        held.retire(_CLUSTER_ADVICE.sub("", str(error)))
                    held.close()
                self._opening = None  # `make` may not have been called yet
                return
            if found is not None:
                state = msgspec.msgpack.decode(found, type=AcceptorState)
                self._role = Acceptor(self._learners, state)
            self._syncer = make_syncer(store, loop, self._on_disk, on_disk=True)
            self._held, self._store, self._reason = held, store, ""
            log.info("event=serving acceptor=%d promised=%s", self._id, self._role.state.promised)

    # --- messages ---------------------------------------------------------------------------------

    async def receive(self, nonce: int, envelope: Envelope) -> Envelope | None:
        """Answer a proposer's request; None if there is no answer, or it was lost on purpose."""
        if not await self._has_nonce(nonce):
            return None
        proposer = self._spec.asker_name(envelope.sender)
        what = self._post.unwrap(envelope, proposer)
        sends = await self._apply_effects(self._role.receive(envelope.sender, what))
        answer: Envelope | None = None
        for send in sends:
            if send.to in self._learners:
                self._post.spawn(self._notify_learner(send.to, send.message))
            else:
                answer = self._post.wrap(send.message, proposer)
        return answer if await self._post.simulate_delivery() else None

    async def remind(self, nonce: int, learner: LearnerId) -> Envelope | None:
        """Answer a learner with the accepted value, if any."""
        if not await self._has_nonce(nonce):
            return None
        sends = await self._apply_effects(self._role.remind(learner))
        name = self._spec.asker_name(learner)
        envelopes = [self._post.wrap(each.message, name) for each in sends]
        return envelopes[0] if envelopes and await self._post.simulate_delivery() else None

    async def _has_nonce(self, nonce: int) -> bool:
        await self._ensure_open()
        return self._held is not None and self._held.identity.nonce == nonce

    async def _apply_effects(self, effects: list[Any]) -> list[Send]:
        """Write state changes to disk; returns the messages to send afterwards."""
        for effect in effects:
            if isinstance(effect, Keep):
                self._persist(effect)
        sends = [effect for effect in effects if isinstance(effect, Send)]
        await self._until_on_disk(max((send.after for send in sends), default=0))
        return sends

    def _persist(self, what: Keep) -> None:
        batch = Batch()
        batch.put(Space.META, STATE_KEY, msgspec.msgpack.encode(what.state))
        try:
            self._store.write(batch)
        except StoreError as error:
            # The role's state is not on disk, and the store is unusable, so start a new process.
            abort_process(error)
        assert self._syncer is not None
        self._syncer.request(what.number)

    async def _until_on_disk(self, number: int) -> None:
        if number > self._durable:
            waiter = asyncio.get_running_loop().create_future()
            self._waiters.append((number, waiter))
            await waiter

    def _on_disk(self, number: int) -> None:
        self._durable = number
        for wanted, waiter in self._waiters:
            if wanted <= number and not waiter.done():
                waiter.set_result(None)
        self._waiters = [each for each in self._waiters if each[0] > number]

    async def _notify_learner(self, learner: LearnerId, what: Any) -> None:
        name = self._spec.asker_name(learner)
        envelope = self._post.wrap(what, name)
        if await self._post.simulate_delivery():  # a learner that misses it asks later
            await self._post.call(name, "hear", envelope)

    # --- status -----------------------------------------------------------------------------------

    async def status(self, nonce: int) -> AcceptorStatus:
        """The acceptor's status, for callers that expect the store with this nonce."""
        import ray

        serving = await self._has_nonce(nonce)
        if not serving and self._store is not None:
            self._reason = "its store is not the one that was made when the synod was started"
        state = self._role.state
        promised = state.promised
        return AcceptorStatus(
            id=self._id,
            state="serving" if serving else "vacant",
            reason=self._reason,
            pid=os.getpid(),
            node=ray.get_runtime_context().get_node_id(),
            promised="" if promised == NO_BALLOT else f"{promised.round}.{promised.proposer}",
            accepted=state.accepted,
        )
