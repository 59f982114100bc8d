"""Invariants of a group of registers, checked at every event.

- A ballot is used once, for one value. A value is chosen once a quorum of its epoch's acceptors has
  reported accepting it, or a read has found it on a quorum of a later epoch. The chosen values form
  one chain (`chains`), and their ballots are above all proposals of earlier epochs.
- An acceptor's promises never regress, and it accepts nothing below them. What it has reported is
  in its store after any crash, unless a collector had the register erased.
- A tombstone is erased only when all acceptors have accepted it. An acceptor that has erased it
  uses only higher ballots from then on. A change that starts from no value takes all earlier
  erasures into account.
- Each epoch has one configuration, in which the quorums of the two phases meet.
"""

from collections.abc import Callable

from raycons.consensus.configuration import Configuration
from raycons.consensus.paxos.caspaxos.acceptor import Register
from raycons.consensus.paxos.caspaxos.messages import (
    Accept,
    Accepted,
    CarryOn,
    Inform,
    Key,
    Message,
    Outgrown,
    Prepare,
    Promise,
    Told,
)
from raycons.consensus.paxos.messages import NO_BALLOT, Ballot
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.quorums import (
    check_quorum_intersection,
    is_phase2_quorum,
    is_quorum_of_both_phases,
)
from raycons.lab.simulation.world import Violation
from raycons.runtime.member.caspaxos.reconfiguring import CONFIGURATION_KEY
from raycons.selftest.simulation.caspaxos.chains import Proposal, RegisterChain

EMPTY_REGISTER = Register()


class RegisterInvariants:
    """Checks all members of one run."""

    def __init__(self, max_value_bytes: int) -> None:
        self._max_value_bytes = max_value_bytes
        self.chains: dict[Key, RegisterChain] = {}
        self.configurations: dict[int, Configuration] = {}
        self.epoch = 0  # the newest that any member knows
        self.chosen = 0  # the number of chosen changes
        self.erased = 0  # the number of erased registers, counted once for each acceptor
        self._accepted: dict[tuple[Key, Ballot], set[ReplicaId]] = {}
        self._values: dict[tuple[Key, Ballot], bytes] = {}
        # The highest promise and the highest acceptance that each acceptor has reported for each
        # key.
        self._reported: dict[ReplicaId, dict[Key, tuple[Ballot, Ballot]]] = {}
        self._epochs: dict[ReplicaId, int] = {}  # the newest that each member has reported
        self._ages: dict[ReplicaId, int] = {}  # the highest that each proposer has sent
        self._gone: dict[tuple[ReplicaId, Key], Ballot] = {}  # the ballot of the erased tombstone
        self.took_effect: Callable[[bytes], None] = lambda value: None

    def chain(self, key: Key) -> RegisterChain:
        chain = self.chains.get(key)
        if chain is None:
            chain = self.chains[key] = RegisterChain(key, self._max_value_bytes)
        return chain

    # --- configurations ---------------------------------------------------------------------------

    def on_configuration_adopted(self, epoch: int, configuration: Configuration) -> None:
        if epoch not in self.configurations:
            check_quorum_intersection(configuration)
            before = self.configurations.get(epoch - 1)
            if before is not None and before.joint:
                for chain in self.chains.values():  # all were proposed again in that epoch
                    chain.raise_min_ballot(epoch - 1)
        known = self.configurations.setdefault(epoch, configuration)
        if known != configuration:
            raise Violation(
                "one-configuration", f"epoch {epoch} has both {known} and {configuration}"
            )
        self.epoch = max(self.epoch, epoch)

    @property
    def configuration(self) -> Configuration:
        """The newest that any member knows."""
        return self.configurations[self.epoch]

    # --- proposers --------------------------------------------------------------------------------

    def on_proposed(self, key: Key, ballot: Ballot, proposal: Proposal) -> None:
        """A proposer proposes a change of the value that it found under `proposal.base`."""
        name = (key, ballot)
        if name in self._values:
            raise Violation("ballot-once", f"{key!r}: {ballot} is used a second time")
        self._values[name] = proposal.value
        if key == CONFIGURATION_KEY:
            return
        self.chain(key).propose(ballot, proposal)

    def on_answer(self, key: Key, ballot: Ballot, epoch: int) -> None:
        """A proposer of `epoch` answers a read from the value of `ballot`.

        The acceptors may have accepted it in an earlier epoch, in which they were no quorum. It is
        chosen from now on if they are quorums of both phases of this epoch.
        """
        holders = self._accepted.get((key, ballot), set())
        if ballot != NO_BALLOT and is_quorum_of_both_phases(self.configurations[epoch], holders):
            self._choose(key, ballot)

    def on_ballot_raised(
        self, id: ReplicaId, key: Key, round: int, highest: int, under_way: bool
    ) -> None:
        """A proposer announces that it has outgrown a key: it uses only ballots above `round`."""
        if under_way or highest < round:
            raise Violation(
                "outgrown-is-over",
                f"member {id}, {key!r}: continues from {highest}, not from {round}"
                + (", and has not ended its current round" if under_way else ""),
            )

    # --- acceptors --------------------------------------------------------------------------------

    def on_register_written(
        self, id: ReplicaId, key: Key, before: Register | None, now: Register
    ) -> None:
        """An acceptor changes what it holds for a key."""
        old = before or EMPTY_REGISTER
        if now.promised <= self._gone.get((id, key), NO_BALLOT):
            raise Violation(
                "erased-stays-erased",
                f"member {id}, {key!r}: uses {now.promised} after it erased {self._gone[id, key]}",
            )
        if now.promised < old.promised or now.accepted < old.accepted:
            raise Violation(
                "promises-stand",
                f"member {id}, {key!r}: from {old.promised}, {old.accepted} back to "
                f"{now.promised}, {now.accepted}",
            )
        if now.accepted == old.accepted:
            return
        if now.accepted < old.promised:
            raise Violation(
                "promises-stand",
                f"member {id}, {key!r}: accepts {now.accepted} after it promised {old.promised}",
            )
        if now.value != self._values.get((key, now.accepted)):
            raise Violation("ballot-once", f"{key!r}: {now.accepted} has two values")

    def on_sent(self, id: ReplicaId, message: Message) -> None:
        """A member sends a message: what it reports must survive a crash of the member."""
        if isinstance(message, Promise | Told):
            # The acceptor may not have reported this acceptance before, because of a crash.
            promised = message.ballot if isinstance(message, Promise) else message.accepted
            self._check_reported_state(id, message.key, promised, message.accepted)
            if message.accepted != NO_BALLOT:
                self._count_acceptance(id, message.key, message.accepted)
        elif isinstance(message, Accepted):
            self._check_reported_state(id, message.key, message.ballot, message.ballot)
            self._count_acceptance(id, message.key, message.ballot)
        elif isinstance(message, Prepare | Accept | Outgrown):
            self._ages[id] = max(message.age, self._ages.get(id, 0))
        elif isinstance(message, Inform):
            self._epochs[id] = max(message.epoch, self._epochs.get(id, 0))
        elif isinstance(message, CarryOn):
            for key, ballot in message.registers:
                chain = self.chain(key)
                electors = self.configurations[message.epoch].electors
                if not electors <= self._accepted.get((key, ballot), set()):
                    raise Violation(
                        "erased-is-everywhere", f"{key!r}: not all acceptors have {ballot}"
                    )
                chain.release(ballot)

    def _check_reported_state(
        self, id: ReplicaId, key: Key, promised: Ballot, accepted: Ballot
    ) -> None:
        if max(promised, accepted) <= self._gone.get((id, key), NO_BALLOT):
            return  # the register was erased while this message waited for the disk
        reported = self._reported.setdefault(id, {})
        before = reported.get(key, (NO_BALLOT, NO_BALLOT))
        reported[key] = max(before[0], promised), max(before[1], accepted)

    def _count_acceptance(self, id: ReplicaId, key: Key, ballot: Ballot) -> None:
        if key == CONFIGURATION_KEY:
            return
        holders = self._accepted.setdefault((key, ballot), set())
        if id in holders:
            return
        holders.add(id)
        proposal = self.chain(key).proposals.get(ballot)
        if proposal is None:
            raise Violation("ballot-once", f"{key!r}: nobody proposed {ballot}")
        if is_phase2_quorum(self.configurations[proposal.epoch], holders):
            self._choose(key, ballot)

    def _choose(self, key: Key, ballot: Ballot) -> None:
        chain = self.chain(key)
        known = len(chain.members)
        written = chain.on_chosen(ballot)
        self.chosen += len(chain.members) - known
        for value in written:
            self.took_effect(value)

    def before_erase(self, id: ReplicaId, key: Key, register: Register | None) -> None:
        chain = self.chain(key)
        if register is None or not register.deleted or register.accepted not in chain.released:
            raise Violation(
                "erased-is-deleted", f"member {id} erases {key!r}, which it holds as {register}"
            )
        if register.promised != register.accepted:
            raise Violation(
                "promises-stand", f"member {id} erases {key!r}, and forgets {register.promised}"
            )
        self._reported.get(id, {}).pop(key, None)
        self._gone[id, key] = register.accepted
        self.erased += 1

    def on_store_opened(
        self, id: ReplicaId, get: Callable[[Key], Register | None], age: int, epoch: int
    ) -> None:
        """A member has opened its store, which must hold everything that it has reported before."""
        if epoch < self._epochs.get(id, 0):
            raise Violation(
                "epoch-is-durable",
                f"member {id} reported epoch {self._epochs[id]}, but restarts in epoch {epoch}",
            )
        if age < self._ages.get(id, 0):
            raise Violation(
                "age-is-durable", f"member {id} had age {self._ages[id]}, but restarts with {age}"
            )
        for key, (promised, accepted) in self._reported.get(id, {}).items():
            register = get(key) or EMPTY_REGISTER
            if register.promised < promised or register.accepted < accepted:
                raise Violation(
                    "acknowledged-is-durable",
                    f"member {id}, {key!r}: it reported {promised}, {accepted}, but its store "
                    f"holds {register.promised}, {register.accepted}",
                )
