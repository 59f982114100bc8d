"""The configuration of a CASPaxos cluster: how it is stored, distributed and changed.

The configuration is a register under the empty key, which clients cannot use. Its acceptors choose
it like any value, and a change is a compare-and-set on its epoch. So each epoch has one
configuration, computed from the previous one. Members store the newest one that they know to be
chosen, and send it to members that use an older epoch.

Acceptors only answer requests of their own epoch. A change of voters has two steps (section 2.3 of
the paper), with a joint configuration between them, in which both phases need a quorum of the old
voters and a quorum of the new ones:

    joint       chosen by a quorum of the old voters. Once a quorum of phase 1 of them has entered
                this epoch, no round of the previous epoch can complete
    copy        a change without effect writes every register to a quorum of the new voters. Voters
                of both configurations in the joint epoch list the registers, page by page
    inherit     a quorum of the new voters stores the stamp of erased registers
    settled     chosen by quorums of both; the old voters are no longer needed

Any voter can continue a change, and it does no harm if several do so at the same time.
"""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

from raycons.consensus import membership
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import Send
from raycons.consensus.paxos.caspaxos.messages import (
    Epoch,
    Inform,
    Informed,
    Inherited,
    Key,
    Listed,
    Listing,
)
from raycons.consensus.paxos.caspaxos.proposer import Proposer
from raycons.consensus.paxos.caspaxos.transition import Decided, GaveUp
from raycons.consensus.quorum import QuorumSystem, ReplicaId
from raycons.runtime.member.caspaxos.copy_pacing import CopyTimer, PacedCopier
from raycons.runtime.member.caspaxos.reconfiguring import CONFIGURATION_KEY, COPY, Reconfigure
from raycons.runtime.member.caspaxos.register_storage import KnownConfiguration, RegisterStorage
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import (
    AddLearner,
    ChangeMembership,
    MembershipChanged,
    RefusalCode,
    Refused,
    RemoveReplica,
    ReserveId,
)
from raycons.runtime.member.serving.management import CODES, plan_change
from raycons.runtime.transport.contract import ClientId


class _RequestedChange(NamedTuple):
    """A change that a client requested."""

    client: ClientId
    request: int
    successor: Configuration
    value: int
    finished: Callable[[Configuration], bool]


@dataclass(eq=False, repr=False)
class ConfigurationManager:
    """The configuration known to one member, and the changes that it makes."""

    _storage: RegisterStorage
    _proposer: Proposer
    _ports: EnginePorts
    _random: Random
    _adopted: Callable[[KnownConfiguration], None]  # called with each newer configuration

    def __post_init__(self) -> None:
        self._id = self._storage.identity.id
        self._effects: list[Send] = []
        self._under_way: dict[Reconfigure, _RequestedChange] = {}
        self._in_joint_epoch: list[_RequestedChange] = []  # chosen, but not finished
        self._copier: PacedCopier | None = None
        self._timer = CopyTimer(self._proposer, self._random)

    @property
    def epoch(self) -> Epoch:
        return self._storage.known.epoch

    @property
    def configuration(self) -> Configuration:
        """The newest configuration known to be chosen."""
        return self._storage.known.configuration

    @property
    def pending(self) -> list[Configuration]:
        """The configurations that clients have requested, and that this member still proposes."""
        return [change.successor for change in self._under_way.values()]

    def opened(self, now: float) -> None:
        """The member has started, and a change may be in progress."""
        self._schedule_continuation(now, at_once=False)

    # --- requests ---------------------------------------------------------------------------------

    def change_members(self, client: ClientId, message: ChangeMembership, now: float) -> None:
        """Handle a client's request for a change."""
        configuration = self.configuration
        action = message.action
        refusal: tuple[RefusalCode, str] | None = None
        if not isinstance(action, ReserveId | AddLearner | RemoveReplica):
            text = "all members of a CASPaxos cluster are equal: there is no leader to choose"
            refusal = RefusalCode.INVALID, text
        elif self._id not in configuration.ids:
            text = "this member is not, or is no longer, part of the cluster"
            refusal = RefusalCode.UNAVAILABLE, text
        elif message.based_on != self.epoch:
            text = f"the configuration has epoch {self.epoch}, not {message.based_on}"
            refusal = RefusalCode.CONFIGURATION_CHANGED, text
        elif configuration.joint or self._under_way:
            refusal = RefusalCode.CHANGE_IN_PROGRESS, "another change has not finished"
        else:
            refusal = self._start_change(client, message.request, action, now)
        if refusal is not None:
            code, text = refusal
            self._ports.respond(client, Refused(message.request, code, 0, text))

    def _start_change(
        self,
        client: ClientId,
        request: int,
        action: ReserveId | AddLearner | RemoveReplica,
        now: float,
    ) -> tuple[RefusalCode, str] | None:
        configuration = self.configuration
        try:
            successor = next_configuration(configuration, action)
        except membership.BadChange as error:
            return CODES[error.code], str(error)
        _, value, finished = plan_change(action, configuration)
        asked = Reconfigure(self.epoch, successor, self._random.getrandbits(48))
        self._proposer.submit(CONFIGURATION_KEY, asked, now)
        self._under_way[asked] = _RequestedChange(client, request, successor, value, finished)
        return None

    # --- chosen values ----------------------------------------------------------------------------

    def decided(self, effect: Decided, now: float) -> None:
        """A change of the configuration's register was chosen, or a register was copied."""
        if effect.request == COPY:
            self._copied(effect.key)
            return
        known: KnownConfiguration | None = effect.outcome
        if known is not None and known.epoch > self.epoch:
            concerned = self.configuration.ids | known.configuration.ids
            self.adopt(known, now)
            for member in sorted(concerned):
                self.send_configuration(member)
        if effect.request.successor is None:
            self._copied(effect.key)
            return
        order = self._under_way.pop(effect.request, None)
        if order is None:
            return
        based_on, _, number = effect.request
        done = KnownConfiguration(based_on + 1, order.successor, number)
        if known == done:
            self._in_joint_epoch.append(order)
            self._answer_finished()
            self._schedule_continuation(now, at_once=True)
        else:
            text = "the configuration was changed concurrently"
            refused = Refused(order.request, RefusalCode.CONFIGURATION_CHANGED, 0, text)
            if effect.repeated:  # the first attempt may have succeeded, with later changes since
                refused = Refused(order.request, RefusalCode.LEADERSHIP_LOST, 0, text)
            self._ports.respond(order.client, refused)

    def _copied(self, key: Key) -> None:
        if self._copier is not None:
            self._copier.copied(key)

    def gave_up(self, effect: GaveUp) -> None:
        """No quorum answered in time."""
        if effect.request == COPY or effect.request.successor is None:
            if self._copier is not None:
                self._copier.gave_up(effect.key)
            return
        order = self._under_way.pop(effect.request, None)
        if order is not None:
            code = RefusalCode.UNAVAILABLE if effect.harmless else RefusalCode.LEADERSHIP_LOST
            refused = Refused(order.request, code, 0, "no quorum answered in time")
            self._ports.respond(order.client, refused)

    def adopt(self, known: KnownConfiguration, now: float) -> None:
        """Adopt a chosen configuration, if it is newer."""
        if known.epoch <= self.epoch:
            return
        self._storage.save_configuration(known)
        self._copier = None
        self._timer.clear()
        self._adopted(known)
        self._answer_finished()
        self._schedule_continuation(now, at_once=False)
        configuration = known.configuration
        fields = {"epoch": known.epoch, "joint": configuration.joint}
        self._ports.event("configuration", {**fields, "voters": sorted(configuration.voters)})

    def _answer_finished(self) -> None:
        still: list[_RequestedChange] = []
        for order in self._in_joint_epoch:
            if order.finished(self.configuration):
                managed = MembershipChanged(order.request, self.epoch, order.value)
                self._ports.respond(order.client, managed)
            else:
                still.append(order)
        self._in_joint_epoch = still

    # --- distribution -----------------------------------------------------------------------------

    def send_configuration(self, to: ReplicaId) -> None:
        if self.epoch and to != self._id:
            round = self._storage.proposer.round
            self._effects.append(Send(to, Inform(self.epoch, self.configuration, round)))

    # --- after a joint configuration --------------------------------------------------------------

    def _schedule_continuation(self, now: float, *, at_once: bool) -> None:
        if not (self.configuration.joint and self._id in self.configuration.electors):
            return
        if at_once:
            self._timer.due = now
        else:
            self._timer.wait_for_others(now)

    def tick(self, now: float) -> None:
        """Start or resume copying the registers, when it is due."""
        if now < self._timer.due:
            return
        self._timer.wait_for_answers(now)
        for member in sorted(self.configuration.ids):
            self.send_configuration(member)
        if self._copier is None:
            self._copier = PacedCopier(self._proposer, self.configuration, self.epoch, self._random)
        self._copier.resume(now)

    def note_listing(self, sender: ReplicaId, message: Listing, now: float) -> None:
        """A member asks for a page: leave the copy to that member while it makes progress."""
        if message.epoch == self.epoch and self._timer.note_position(sender, message.after):
            if self._copier is None or self._copier.yield_to(message.after):
                self._schedule_continuation(now, at_once=False)

    def next_deadline(self) -> float:
        """When to call `tick`."""
        return self._timer.due

    def drain(self) -> list[Send]:
        effects, self._effects = self._effects, []
        if self._copier is not None:
            effects += self._copier.drain()
        return effects

    def handle_epoch_ack(self, sender: ReplicaId, message: Informed) -> None:
        """A member has entered this epoch, so it can answer."""
        if self._copier is not None and message.epoch == self.epoch:
            self._copier.ask(sender)

    def handle_page(self, sender: ReplicaId, message: Listed, now: float) -> None:
        """Handle a page of an acceptor's registers."""
        if self._copier is not None and self._copier.handle_page(sender, message, now):
            self._timer.wait_for_answers(now)

    def handle_stamp_ack(self, sender: ReplicaId, message: Inherited, now: float) -> None:
        """Let the old voters leave once a quorum of new ones has the stamp of erased registers."""
        if self._copier is not None and self._copier.handle_stamp_ack(sender, message):
            settled = membership.leave_joint(self.configuration)
            self._proposer.submit(CONFIGURATION_KEY, Reconfigure(self.epoch, settled), now)


def next_configuration(
    configuration: Configuration, action: ReserveId | AddLearner | RemoveReplica
) -> Configuration:
    """The configuration after `action`; it is joint if the voters change.

    Raises BadChange if the action is invalid.
    """
    successor = plan_change(action, configuration).change(configuration)
    if isinstance(action, AddLearner) and action.voter:  # it has no log to catch up with
        return membership.promote(successor, action.id)
    return successor


def quorums_of(configuration: Configuration, id: ReplicaId) -> QuorumSystem | None:
    """The quorums for member `id`; None if the configuration does not include it.

    A removed member must not propose, even if a quorum would answer: the others no longer ask it
    before they erase a register.
    """
    return configuration.quorums if id in configuration.ids else None
