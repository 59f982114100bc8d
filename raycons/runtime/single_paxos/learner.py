"""The process of a learner, which receives acceptances, and asks for missing ones."""

import asyncio

from raycons.consensus.paxos.synod import Chosen, Learner, LearnerId
from raycons.consensus.quorum import AcceptorId
from raycons.errors import Unavailable
from raycons.runtime.single_paxos.messaging import Messenger
from raycons.runtime.single_paxos.spec import Envelope, Nonces, SynodSpec, acceptor_name

ASK_EVERY_S = 0.5  # until a value is known, because messages may be lost


class LearnerProcess:
    """One learner, on the event loop of its actor."""

    def __init__(self, spec: SynodSpec, id: LearnerId) -> None:
        self._id = id
        self._post = Messenger(spec, id, spec.asker_name(id))
        self._role = Learner(spec.settings.quorums)
        self._known = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()

    async def hear(self, envelope: Envelope) -> None:
        """Receive an acceptance."""
        what = self._post.unwrap(envelope, acceptor_name(envelope.sender))
        for effect in self._role.receive(envelope.sender, what):
            if isinstance(effect, Chosen):
                self._post.record_learned(effect.value)
                self._known.set()

    async def learn(self, nonces: Nonces, timeout_s: float) -> bytes:
        """Wait for the chosen value; raises Unavailable."""
        try:
            async with asyncio.timeout(timeout_s):
                while not self._known.is_set():
                    self._ask_all(nonces)
                    try:
                        async with asyncio.timeout(ASK_EVERY_S):
                            await self._known.wait()
                    except TimeoutError:
                        continue
        except TimeoutError:
            raise Unavailable.timed_out(
                f"nothing is known to be chosen after {timeout_s:g} s; if acceptors hold different "
                "ballots, only a proposal can find the chosen value: propose a value, which "
                "returns the chosen one"
            ) from None
        chosen = self._role.state.chosen
        assert chosen is not None
        return chosen

    def _ask_all(self, nonces: Nonces) -> None:
        for acceptor, nonce in nonces.items():
            task = asyncio.ensure_future(self._ask(acceptor, nonce))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _ask(self, acceptor: AcceptorId, nonce: int) -> None:
        import ray

        actor = await self._post.actor(acceptor_name(acceptor))
        if actor is None:
            return
        try:
            envelope: Envelope | None = await actor.remind.remote(nonce, self._id)
        except ray.exceptions.RayError:
            return  # it is unreachable; the next attempt follows
        if envelope is not None:
            await self.hear(envelope)
