"""A member of a group of registers, whose every step the invariants check."""

from collections import Counter
from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Any

from raycons.consensus.configuration import Configuration
from raycons.consensus.paxos.caspaxos.acceptor import Register
from raycons.consensus.paxos.caspaxos.messages import Key, Listed, Message, Told
from raycons.consensus.paxos.caspaxos.rounds import ProposerState
from raycons.consensus.paxos.caspaxos.transition import Change
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.processes.member_process import GROUP
from raycons.lab.simulation.world import Violation
from raycons.runtime.member.caspaxos.engine import RegisterEngine
from raycons.runtime.member.caspaxos.register_storage import (
    KnownConfiguration,
    RegisterStorage,
    bootstrap,
)
from raycons.selftest.simulation.caspaxos.chains import Proposal
from raycons.selftest.simulation.caspaxos.invariants import RegisterInvariants
from raycons.selftest.simulation.checks.request_ids import RequestIdChecker
from raycons.selftest.simulation.group import Group, GroupMember


class RegisterProcess(GroupMember):
    """One member's process and disk."""

    engine: RegisterEngine | None  # type: ignore[assignment]  # the other protocol's

    def bootstrap(self, configuration: Configuration) -> None:
        bootstrap(self.disk, GROUP, self.id, self.nonce, configuration)
        self.disk.sync()

    def _open_engine(self, random: Random) -> RegisterEngine:
        return RegisterEngine(
            group=GROUP,
            store=self.disk,
            ports=self,
            key_value=self._scenario.key_value,
            registers=self._scenario.registers,
            random=random,
            now=self.now,
        )


class RegisterMember(RegisterProcess):
    """A member that reports its steps to the invariants."""

    def __init__(self, id: ReplicaId, group: Group, invariants: RegisterInvariants) -> None:
        super().__init__(id, group)
        self._invariants = invariants
        self._request_ids = RequestIdChecker(id)
        self.sent_by_name: Counter[str] = Counter()  # of messages
        self.rare: Counter[str] = Counter()  # the counters of its earlier incarnations
        # The newest configuration that it has used; after a crash it may use an older one.
        self.known = KnownConfiguration(0, Configuration((), 1))

    # --- life -------------------------------------------------------------------------------------

    def _open_engine(self, random: Random) -> RegisterEngine:
        engine = super()._open_engine(random)
        storage = engine.acceptor.registers
        age, epoch = engine.proposer.state.age, engine.config_manager.epoch
        self._invariants.on_store_opened(self.id, storage.get, age, epoch)
        for owner, name, watcher in (
            (storage, "put", self._on_put),
            (storage, "erase", self._on_erase),
            (engine.acceptor, "_list", partial(self._on_list, {})),
            (engine.proposer, "_change", self._on_change),
            (engine.proposer, "_look", self._on_read),
            (engine.proposer, "outgrow", self._on_ballot_raised),
            (engine, "_send", self._on_send),
            (engine.config_manager, "_adopted", self._on_adopt),
        ):
            original = getattr(owner, name)
            setattr(owner, name, partial(watcher, original))
        self._adopt(engine.config_manager.epoch, engine.configuration)
        return engine

    def crash(self) -> None:
        self.add_counters()
        super().crash()

    def add_counters(self) -> None:
        """Add this incarnation's counters to the total."""
        if self.engine is not None:
            proposer, collector = self.engine.proposer, self.engine.collector
            self.rare["short rounds"] += proposer.short_rounds
            self.rare["quick reads"] += proposer.quick_reads
            self.rare["refused rounds"] += proposer.refusals
            self.rare["collected"] += collector.collected
            self.rare["collections given up"] += collector.given_up

    # --- what it does -----------------------------------------------------------------------------

    def _on_put(self, original: Any, key: Key, register: Register) -> None:
        assert self.engine is not None
        self._invariants.on_register_written(
            self.id, key, self.engine.acceptor.registers.get(key), register
        )
        original(key, register)

    def _on_erase(self, original: Any, key: Key) -> None:
        assert self.engine is not None
        self._invariants.before_erase(self.id, key, self.engine.acceptor.registers.get(key))
        original(key)

    def _on_list(
        self, existed: dict[int, set[Key]], original: Any, number: int, after: Key
    ) -> Listed:
        """`existed` has this process's keys at its first listing in each epoch."""
        assert self.engine is not None
        acceptor = self.engine.acceptor
        assert isinstance(acceptor.registers, RegisterStorage)
        if acceptor.epoch not in existed:
            existed[acceptor.epoch] = {*acceptor.registers.keys(b"")}
        page: Listed = original(number, after)
        if newer := {*page.keys} - existed[acceptor.epoch]:
            raise Violation(
                "copy-ends", f"member {self.id} lists {min(newer)!r}, which is newer than the copy"
            )
        return page

    def _on_change(self, original: Any, key: Key, round: Any, requests: Sequence[Any]) -> Change:
        change: Change = original(key, round, requests)
        assert self.engine is not None
        proposal = Proposal(
            round.highest,
            change.value,
            requests,
            change.outcomes,
            self.engine.proposer.epoch,
            round.erased,
        )
        self._invariants.on_proposed(key, round.ballot, proposal)
        return change

    def _on_read(self, original: Any, message: Told, requests: Sequence[Any]) -> Sequence[Any]:
        assert self.engine is not None
        self._invariants.on_answer(message.key, message.accepted, self.engine.proposer.epoch)
        outcomes: Sequence[Any] = original(message, requests)
        return outcomes

    def _on_ballot_raised(self, original: Any, keys: Sequence[Key], state: ProposerState) -> None:
        original(keys, state)
        assert self.engine is not None
        proposer = self.engine.proposer
        for key in keys:
            slot = proposer._slots.get(key)
            under_way = slot is not None and (slot.round or slot.lead) is not None
            self._invariants.on_ballot_raised(
                self.id, key, state.round, proposer._highest, under_way
            )

    def _on_send(self, original: Any, to: ReplicaId, message: Message) -> None:
        self._invariants.on_sent(self.id, message)
        self._request_ids.on_sent(self.incarnation, message)
        self.sent_by_name[type(message).__name__] += 1
        original(to, message)

    def _on_adopt(self, original: Any, known: KnownConfiguration) -> None:
        self._adopt(known.epoch, known.configuration)
        original(known)

    def _adopt(self, epoch: int, configuration: Configuration) -> None:
        if epoch:
            self._invariants.on_configuration_adopted(epoch, configuration)
            if epoch > self.known.epoch:
                self.known = KnownConfiguration(epoch, configuration)
