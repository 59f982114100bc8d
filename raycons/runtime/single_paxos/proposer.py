"""The process of a proposer, with one proposal at a time."""

import asyncio
import secrets
from random import SystemRandom
from typing import Any

from raycons.consensus.contract import Send
from raycons.consensus.paxos.messages import Accept
from raycons.consensus.paxos.synod import Chosen, Proposer, ProposerId
from raycons.consensus.quorum import AcceptorId
from raycons.errors import OutcomeUnknown, Unavailable
from raycons.runtime.member.clock import boottime
from raycons.runtime.single_paxos.messaging import Messenger
from raycons.runtime.single_paxos.spec import Nonces, SynodSpec, acceptor_name


class ProposerProcess:
    """One proposer, on the event loop of its actor. A new process never reuses old ballots."""

    def __init__(self, spec: SynodSpec, id: ProposerId, nonces: Nonces) -> None:
        self._nonces = nonces
        self._post = Messenger(spec, id, spec.asker_name(id))
        self._role = Proposer(id, secrets.randbits(63), spec.settings.quorums, SystemRandom())
        self._turn = asyncio.Lock()
        self._news = asyncio.Event()
        self._asked: set[bytes] = set()  # the values sent to acceptors
        self._answered: set[AcceptorId] = set()  # the acceptors that answered this proposal

    async def propose(self, value: bytes, timeout_s: float) -> bytes:
        """Propose a value; returns the chosen one.

        Raises Unavailable if none was chosen and the value was not proposed, and OutcomeUnknown if
        it may still be chosen.
        """
        deadline = boottime() + timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                await self._turn.acquire()
        except TimeoutError:
            raise Unavailable.timed_out(
                f"another proposal kept this proposer busy for {timeout_s:g} s; nothing was "
                "proposed: try again, or use another proposer"
            ) from None
        try:
            return await self._propose(value, deadline, timeout_s)
        finally:
            self._turn.release()

    async def _propose(self, value: bytes, deadline: float, timeout_s: float) -> bytes:
        role = self._role
        if (chosen := role.state.chosen) is not None:
            return chosen
        self._answered.clear()
        self._apply_effects(role.propose(value, boottime()))
        while (chosen := role.state.chosen) is None:
            now = boottime()
            if now >= deadline:
                role.abandon()
                raise self._timeout_error(value, timeout_s)
            self._news.clear()
            try:
                async with asyncio.timeout(min(deadline, role.next_deadline()) - now):
                    await self._news.wait()
            except TimeoutError:
                self._apply_effects(role.tick(boottime()))
        return chosen

    def _timeout_error(self, value: bytes, timeout_s: float) -> Exception:
        heard = f"{len(self._answered)} of {len(self._nonces)} acceptors answered"
        if value in self._asked:
            return OutcomeUnknown.timed_out(
                f"nothing is known to be chosen after {timeout_s:g} s ({heard}), but the value was "
                "proposed, and may still be chosen: propose again, which returns the chosen value"
            )
        return Unavailable.timed_out(
            f"nothing is known to be chosen after {timeout_s:g} s ({heard}), and the value was "
            "not proposed: make sure that a quorum of the acceptors is running, and try again"
        )

    def _apply_effects(self, effects: list[Any]) -> None:
        for effect in effects:
            if isinstance(effect, Send):
                if isinstance(effect.message, Accept):
                    self._asked.add(effect.message.proposal.value)
                self._post.spawn(self._ask(effect.to, effect.message))
            elif isinstance(effect, Chosen):
                self._post.record_learned(effect.value)
        self._news.set()

    async def _ask(self, acceptor: AcceptorId, message: Any) -> None:
        name = acceptor_name(acceptor)
        envelope = self._post.wrap(message, name)
        if not await self._post.simulate_delivery():
            return
        answer = await self._post.call(name, "receive", self._nonces[acceptor], envelope)
        if answer is not None:
            self._answered.add(acceptor)
            what = self._post.unwrap(answer, name)
            self._apply_effects(self._role.receive(acceptor, what, boottime()))
