"""Decides when a member proposes the commands of its clients, and proposes its own ones.

Its own commands are expiries and revocations, which must not overtake their holder's commands.
"""

from raycons.config import MemberSettings
from raycons.consensus.configuration import Duty
from raycons.consensus.contract import NEVER, EntryId, Refusal, Replica, RoleChanged
from raycons.consensus.quorum import Index
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import Propose
from raycons.runtime.member.serving.applier import MACHINE
from raycons.runtime.member.serving.gathering import MAX_COMMANDS
from raycons.runtime.member.serving.linger import Linger
from raycons.runtime.member.serving.separate_roles import ReplicaService
from raycons.runtime.member.serving.service import ClientService
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.contract import Machine

DUE_INTERVAL_S = 1.0  # how often a leader asks its state machine for a command that is due
TIMER_PAUSE_S = 0.004  # at most, between two such commands, if a user's object has timers


class Proposals:
    """The commands on their way from the service to the replica."""

    def __init__(
        self, replica: Replica, service: ClientService, ports: EnginePorts, duty: Duty
    ) -> None:
        self._replica = replica
        self._service = service
        self._ports = ports
        self._held = service.command_pacer.held
        self._pending: dict[bytes, EntryId] = {}  # of `propose_once`, until they are committed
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
            self.propose_once(command, now)
        elif self._replica.leader:
            self._ports.send(self._replica.leader, Propose(command))

    def propose_once(self, command: bytes, now: float) -> None:
        """Skip the repetitions of an uncommitted command, which could saturate a slow link."""
        replica, pending = self._replica, self._pending
        for earlier, id in [*pending.items()]:
            if id.term != replica.term or id.index <= replica.commit:
                del pending[earlier]
        if command not in pending and isinstance(new := self.propose(command, now), EntryId):
            pending[command] = new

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


class DueCommands:
    """Proposes the commands that the state machine has due, such as expiries and timers.

    The leader asks its state machine for them, one at a time. With separate roles, the leader has
    no state, so every replica asks its own and forwards the command.
    """

    def __init__(
        self,
        replica: Replica,
        machine: Machine,
        state: WriteBehindState,
        service: ClientService,
        proposals: Proposals,
        ports: EnginePorts,
        settings: MemberSettings,
        now: float,
    ) -> None:
        self._replica = replica
        self._machine = machine
        self._user_code = machine.user_code()
        self._state = state
        self._forwarder = service if isinstance(service, ReplicaService) else None
        self._proposals = proposals
        self._ports = ports
        self._settings = settings
        self._proposed: Index = 0
        self._term = 0  # in which the state machine was last asked
        self.due_at = now + DUE_INTERVAL_S if self._forwarder else NEVER  # when to call `step`

    def step(self, now: float) -> None:
        """Propose the next command, once the one before it is applied."""
        replica, forwarder = self._replica, self._forwarder
        if forwarder is None and replica.role != "leader":
            self.due_at = NEVER
            return
        last = forwarder.due_placed if forwarder else max(self._proposed, replica.term_start)
        if self._state.applied[0] < last:
            self.due_at = now + min(replica.reply_timeout_s(now), DUE_INTERVAL_S)
        elif (command := self._next_command(now)) is None:
            self.due_at = self._next_due_at(now)
        elif forwarder:  # other replicas may forward the same command, which does no harm
            self._proposals.flush(now)  # an expiry must not overtake its holder's commands
            forwarder.submit_due(command, now)
            self.due_at = now + self._pause_s
        elif isinstance(outcome := self._proposals.propose(command, now), EntryId):
            self._proposed = outcome.index
            self.due_at = now + self._pause_s
        else:
            self.due_at = now + DUE_INTERVAL_S

    def applied(self, now: float) -> None:
        """Entries were applied; ask soon if they have left urgent work."""
        if self._machine.has_urgent_work:
            self.due_at = min(self.due_at, now + self._pause_s)

    def role_changed(self, change: RoleChanged, now: float) -> None:
        """Start or stop asking. Call it after the state machine has learned of a new leader."""
        if change.role == "leader":
            self.due_at = now + DUE_INTERVAL_S
        else:
            self._proposed = 0
            if self._forwarder is None:
                self.due_at = NEVER
        if change.leader and self.due_at < NEVER and self._machine.is_resuming:
            self.due_at = now

    @property
    def _pause_s(self) -> float:
        if self._user_code is not None and self._user_code.has_timers:
            return min(self._settings.due_pause_s, TIMER_PAUSE_S)
        return self._settings.due_pause_s

    def _next_command(self, now: float) -> bytes | None:
        if self._term != self._replica.term:
            self._term = self._replica.term
            self._machine.leader_changed()
        time_us = self._replica.replicated_time_us(now)
        keep_alive = self._machine.keep_alive_command(time_us, self._ports.is_connected)
        return keep_alive or self._machine.due_command(time_us)

    def _next_due_at(self, now: float) -> float:
        """When to ask the state machine again, early enough for the end of a lease."""
        time_us = self._replica.replicated_time_us(now)
        next_us = self._machine.next_due_us(time_us)
        left_s = DUE_INTERVAL_S if next_us is None else (next_us - time_us) / 1e6
        return now + min(max(left_s, self._pause_s), DUE_INTERVAL_S)
