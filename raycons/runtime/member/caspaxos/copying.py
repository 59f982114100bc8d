"""Copies all registers to the new voters, between a joint configuration and the next one.

    list     quorums of both phases of old and new voters list their registers, page by page
    copy     a change without effect writes each register to quorums of old and new voters
    inherit  a quorum of phase 2 of the new voters stores the stamp of erased registers, so that
             every later phase 1 learns of it

Acceptors answer in the joint epoch, in which they refuse rounds of earlier epochs. So the registers
of a quorum of phase 1 of the old voters include everything that can have been chosen before.

A quorum of phase 2 has to list them, too, because of values that were not chosen. A proposer may
have completed phase 1 in an earlier epoch, and an acceptor that has not heard of the change still
accepts its value. If the next configuration used lower ballots, a later phase 1 could find this
value beside newer ones and prefer it, and an acknowledged change would be lost. It uses none:

- The proposer has promises from a quorum of phase 1 of the old voters. One of these voters is among
  those that list their registers, and a promise alone makes a register. So the register is copied.
- The old voters that accept the copy include one with this promise, so the copy's ballot is higher.
- Each phase 1 of the next configuration asks a new voter that accepted the copy, so its ballot is
  higher still.

If the register was erased meanwhile, all ballots are above the tombstone's: see
`raycons.consensus.paxos.caspaxos.collection`.

An acceptor lists only the registers that it had at its first listing in the joint epoch, so the
copy ends however many keys clients add. Later registers need no copy: all their rounds have the
joint quorums.

None of this depends on how long the copy takes, so it resumes where it was interrupted. Its
progress is valid only in its own epoch. `copy_pacing` decides who copies, and when.
"""

from random import Random

from raycons.consensus import membership
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import Send
from raycons.consensus.paxos.caspaxos.messages import (
    Epoch,
    Inherit,
    Inherited,
    Key,
    Listed,
    Listing,
)
from raycons.consensus.paxos.caspaxos.proposer import Proposer
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.caspaxos.reconfiguring import CONFIGURATION_KEY, COPY, Reconfigure


class RegisterCopier:
    """Copies the registers, and keeps track of the progress."""

    def __init__(
        self, proposer: Proposer, configuration: Configuration, epoch: Epoch, random: Random
    ) -> None:
        """`configuration` is the joint configuration of `epoch`."""
        self._proposer = proposer
        self._configuration = configuration
        self._next = membership.leave_joint(configuration)
        self._epoch = epoch
        self._number = random.getrandbits(40)  # identifies the requested page
        self._after: Key = b""  # all registers up to this key are copied, except `_left`
        self._pages: dict[ReplicaId, tuple[Key, ...]] = {}
        self._left: set[Key] = set()  # the remaining registers of this page
        self._configuration_copied = False
        self._erased = 0
        self._inheriting = False
        self._heirs: set[ReplicaId] = set()
        self._effects: list[Send] = []

    def resume(self, now: float) -> None:
        """Start the copy, or repeat the request for which it waits."""
        if self._inheriting:
            self._send_erased_stamp()
        else:
            self._ask_all()

    def _ask_all(self) -> None:
        for acceptor in sorted(self._configuration.electors):
            self.ask(acceptor)

    def ask(self, acceptor: ReplicaId) -> None:
        """Ask one acceptor again, which may have entered the epoch only now."""
        if not (self._inheriting or self._left):
            listing = Listing(self._number, self._after, self._epoch)
            self._effects.append(Send(acceptor, listing))

    def drain(self) -> list[Send]:
        effects, self._effects = self._effects, []
        return effects

    def handle_page(self, sender: ReplicaId, message: Listed, now: float) -> bool:
        """Handle a page of an acceptor; returns whether this made progress."""
        if message.number != self._number or self._left or self._inheriting:
            return False
        self._pages[sender] = message.keys
        self._erased = max(self._erased, message.erased)
        quorums, listed = self._configuration.quorums, self._pages.keys()
        if not (quorums.prepares(listed) and quorums.chooses(listed)):
            return False
        self._copy_page(now)
        return True

    def _copy_page(self, now: float) -> None:
        """Copy the known registers up to the end of the shortest page."""
        full = [keys[-1] for keys in self._pages.values() if keys]
        if self._configuration_copied and not full:
            self._send_erased_stamp()
            return
        self._left = set()
        if not self._configuration_copied:
            self._configuration_copied = True
            self._left.add(CONFIGURATION_KEY)
        if full:
            end = min(full)
            self._left |= {key for page in self._pages.values() for key in page if key <= end}
            self._after = end
        self._copy(self._left, now)

    def _copy(self, keys: set[Key], now: float) -> None:
        for key in sorted(keys):
            request = Reconfigure(0, None) if key == CONFIGURATION_KEY else COPY
            self._proposer.submit(key, request, now)

    def copied(self, key: Key) -> None:
        """A register was copied; after the last one of a page, ask for the next page."""
        if key in self._left:
            self._left.discard(key)
            if not self._left:
                self._number += 1
                self._pages = {}
                self._ask_all()

    def _send_erased_stamp(self) -> None:
        self._inheriting = True
        for acceptor in sorted(self._next.voters):
            inherit = Inherit(self._number, self._erased, self._epoch)
            self._effects.append(Send(acceptor, inherit))

    def handle_stamp_ack(self, sender: ReplicaId, message: Inherited) -> bool:
        """A new voter stored the stamp of erased registers; returns whether a quorum did."""
        if not self._inheriting or message.number != self._number:
            return False
        self._heirs.add(sender)
        if not self._next.quorums.chooses(self._heirs):
            return False
        self._number += 1  # ignore the remaining answers
        return True
