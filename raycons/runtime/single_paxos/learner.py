"""The process of a learner, which receives acceptances, and asks for missing ones."""

import asyncio

from raycons.consensus.paxos.synod import Chosen, Learner, LearnerId
from raycons.consensus.quorum import AcceptorId
from raycons.errors import Unavailable
from raycons.runtime.single_paxos.messaging import Messenger
from raycons.runtime.single_paxos.spec import Envelope, Nonces, SynodSpec, acceptor_name
from raycons.util.tasks import wait_for_event

ASK_EVERY_S = 0.5  # until a value is known, because messages may be lost


class LearnerProcess:
    """One learner, on the event loop of its actor."""

    def __init__(self, spec: SynodSpec, id: LearnerId) -> None:
        self._id = id
        self._post = Messenger(spec, id, spec.asker_name(id))
        self._role = Learner(spec.settings.quorums)
        self._known = asyncio.Event()

    async def hear(self, envelope: Envelope) -> None:
        what = self._post.unwrap(envelope, acceptor_name(envelope.sender))
        for effect in self._role.receive(envelope.sender, what):
            if isinstance(effect, Chosen):
                self._post.record_learned(effect.value)
                self._known.set()

    async def learn(self, nonces: Nonces, timeout_s: float) -> bytes:
        """Wait for the chosen value; raises Unavailable."""
        try:
            async with asyncio.timeout(timeout_s):
                while (chosen := self._role.state.chosen) is None:
                    for acceptor, nonce in nonces.items():
                        self._post.spawn(self._ask(acceptor, nonce))
                    await wait_for_event(self._known, ASK_EVERY_S)
        except TimeoutError:
            raise Unavailable.timed_out(
                f"nothing is known to be chosen after {timeout_s:g} s; if acceptors hold different "
                "ballots, only a proposal can find the chosen value: propose a value, which "
                "returns the chosen one"
            ) from None
        return chosen

    async def _ask(self, acceptor: AcceptorId, nonce: int) -> None:
        envelope = await self._post.call(acceptor_name(acceptor), "remind", nonce, self._id)
        if envelope is not None:
            await self.hear(envelope)
