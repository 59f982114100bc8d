"""The Ray actors of a synod. They are thin, because Ray sends the code of an actor's class."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from raycons.runtime.single_paxos.spec import AcceptorStatus, Envelope, Nonces, SynodSpec


class _SynodActor:
    _description = "Paxos actor"  # Ray also takes the repr if the constructor fails

    def __repr__(self) -> str:
        return self._description


class AcceptorActor(_SynodActor):
    """Every method forwards to `raycons.runtime.single_paxos.acceptor.AcceptorProcess`."""

    def __init__(self, spec: SynodSpec, id: int) -> None:
        from raycons.runtime.member.monitoring.logs import log_to_file
        from raycons.runtime.single_paxos.acceptor import AcceptorProcess
        from raycons.runtime.store.permissions import restrict_new_files

        log_to_file(spec.actor(f"a{id}"))
        restrict_new_files()
        self._description = f"Paxos acceptor a{id}"
        self._process = AcceptorProcess(spec, id)

    async def make(self) -> int:
        return await self._process.make()

    async def receive(self, nonce: int, envelope: Envelope) -> Envelope | None:
        return await self._process.receive(nonce, envelope)

    async def remind(self, nonce: int, learner: int) -> Envelope | None:
        return await self._process.remind(nonce, learner)

    async def status(self, nonce: int) -> AcceptorStatus:
        return await self._process.status(nonce)


class ProposerActor(_SynodActor):
    """Every method forwards to `raycons.runtime.single_paxos.proposer.ProposerProcess`."""

    def __init__(self, spec: SynodSpec, id: int, nonces: Nonces) -> None:
        from raycons.runtime.member.monitoring.logs import log_to_file
        from raycons.runtime.single_paxos.proposer import ProposerProcess

        log_to_file(spec.actor(spec.asker_name(id)))
        self._description = f"Paxos proposer {spec.asker_name(id)}"
        self._process = ProposerProcess(spec, id, nonces)

    async def propose(self, value: bytes, timeout_s: float) -> bytes:
        return await self._process.propose(value, timeout_s)


class LearnerActor(_SynodActor):
    """Every method forwards to `raycons.runtime.single_paxos.learner.LearnerProcess`."""

    def __init__(self, spec: SynodSpec, id: int) -> None:
        from raycons.runtime.member.monitoring.logs import log_to_file
        from raycons.runtime.single_paxos.learner import LearnerProcess

        log_to_file(spec.actor(spec.asker_name(id)))
        self._description = f"Paxos learner {spec.asker_name(id)}"
        self._process = LearnerProcess(spec, id)

    async def hear(self, envelope: Envelope) -> None:
        await self._process.hear(envelope)

    async def learn(self, nonces: Nonces, timeout_s: float) -> bytes:
        return await self._process.learn(nonces, timeout_s)
