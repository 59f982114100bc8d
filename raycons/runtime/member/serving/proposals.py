"""Decides when a member proposes the commands of its clients, and proposes its own ones.

Its own commands are expiries and revocations, which must not overtake their holder's commands.
"""

from raycons.consensus.configuration import Duty
from raycons.consensus.contract import NEVER, EntryId, Refusal, Replica
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import Propose
from raycons.runtime.member.serving.applier import MACHINE
from raycons.runtime.member.serving.gathering import MAX_COMMANDS
from raycons.runtime.member.serving.linger import Linger
from raycons.runtime.member.serving.separate_roles import ReplicaService
from raycons.runtime.member.serving.service import ClientService


class Proposals:
    """The commands on their way from the service to the replica."""

    def __init__(
        self, replica: Replica, service: ClientService, ports: EnginePorts, duty: Duty
    ) -> None:
        self._replica = replica
        self._service = service
        self._ports = ports
        self._held = service.command_pacer.held
        self.linger = Linger(service.in_flight, service.window, duty)

    def step(self, now: float) -> None:
        """Propose the clients' commands, unless they should wait for more."""
        service = self._service
        if now >= self._held.resume_at:
            service.command_pacer.resume(now)
        gathered = service.gathered
        if gathered and not (service.takes_commands() and self.linger.holds(gathered, now)):
            self.linger.release(gathered)
            service.propose_gathered(now)

    def keeps_gathering(self, is_syncing: bool) -> bool:
        """Whether the gathered commands can wait until another event ends the turn."""
        if self.linger.until < NEVER:
            return self.linger.wants_more(len(self._service.gathered))
        replica = self._replica
        return (
            is_syncing
            and replica.uncommitted_bytes > 0
            and not replica.disk_lags
            and len(self._service.gathered) < MAX_COMMANDS
        )

    def flush(self, now: float) -> None:
        """Propose the gathered commands at once."""
        if gathered := self._service.gathered:
            self.linger.release(gathered)
            self._service.propose_gathered(now)

    def submit(self, command: bytes, now: float) -> None:
        """Try once to put a command of the state machine into the log, from any member."""
        if isinstance(self._service, ReplicaService):
            self._service.submit_due(command, now)
        elif self._replica.role == "leader":
            self.propose(command, now)
        elif self._replica.leader:
            self._ports.send(self._replica.leader, Propose(command))

    def propose(self, command: bytes, now: float) -> EntryId | Refusal:
        """Propose a command of the state machine at the leader, after those that linger."""
        if self.linger.until < NEVER:
            self.flush(now)
        version = self._replica.configuration.version
        return self._replica.propose(self._service.stamped(command), MACHINE, version, now)

    def revoke_leases(self, now: float) -> None:
        """End the leases of dead clients, after their last commands."""
        service = self._service
        for command in service.watches.due_revocations(now):
            if isinstance(service, ReplicaService):
                self.flush(now)
                service.submit_revocation(command, now)
            elif self._replica.role == "leader" and isinstance(self.propose(command, now), Refusal):
                service.watches.revocation_refused(command, now)
