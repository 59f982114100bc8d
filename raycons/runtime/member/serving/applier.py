"""Applies committed entries to the state machine, and writes its state to the store.

    add --> committed --apply--> state machine --changes, in chunks--> write_out --> store

A full chunk of state is written at once, and an incomplete one after `write_behind_s` at the
latest. Each turn applies only a slice of the entries and writes only one chunk, so that heartbeats
and commits need not wait. A short entry can change large values, so a full chunk ends the slice.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import msgspec

from raycons.config import MemberSettings
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import NEVER, Entry, EntryId, EntryKind, Retimed
from raycons.consensus.quorum import Index
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.serving.requests import PendingRequests
from raycons.runtime.member.storage.replica_storage import ReplicaStorage
from raycons.runtime.state_machines.contract import STAMPED_FORMAT, Command, Machine, split_stamp
from raycons.runtime.state_machines.sessions.commands import SHARED_FORMAT
from raycons.util.buggify import buggify

DEFER_S = 0.02  # a follower defers applying until its disk is idle, but not longer than this
BLOCKED_S = 0.003  # between two attempts while the state machine is not ready
SLICE_ENTRIES = 500  # the most entries to apply in one turn; there is also a limit in bytes
SLICE_BYTES = 64 * 1024
BACKLOG_BYTES = 16 * 1024 * 1024  # of waiting entries; a follower with more applies several slices
LONG_BYTES = 2048  # a command of this size, about 30 small puts, is answered before it is applied
PREPARED_BYTES = 1024 * 1024  # a command of this size has turns of its own before that
MACHINE = 0  # the number of the only state machine in a group
_COMMAND = EntryKind.COMMAND  # an attribute of an enum is slow to look up


class UnreadableEntry(Exception):
    """A committed entry has a format that this version cannot decode.

    The replica stops, because skipping the entry would make its state differ from the others.
    """

    def __init__(self, entry: Entry, version: int) -> None:
        super().__init__(
            f"entry {entry.index} is of kind {entry.kind}, for state machine {entry.machine}, in "
            f"format {entry.version}; this member reads format {version}: run a newer raycons here"
        )


class OutdatedRelease(Exception):
    """The group uses a format that this release does not know; the store was not changed."""

    def __init__(self, group: int, handled: int) -> None:
        super().__init__(
            f"the group's version is {group}, and this release of raycons handles {handled}: run a "
            "newer raycons here, which can use this store"
        )


@dataclass(eq=False, repr=False)
class Applier:
    """Applies entries to a group's state machine, answers the clients, and updates the store."""

    _storage: ReplicaStorage
    _machine: Machine
    _requests: PendingRequests
    _ports: EnginePorts
    _settings: MemberSettings
    _version: int  # the newest format that the state machine can decode
    # called when a configuration takes effect, with its entry's index
    _configured: Callable[[Index, Configuration], None]

    def __post_init__(self) -> None:
        self.write_out_at = NEVER  # when to call `flush_chunk`
        self.apply_at = NEVER  # when to call `apply` at the latest
        self.is_blocked = False  # the state machine was not ready at the last `apply`
        self._state = self._storage.state
        self._is_ready = self._machine.readiness()
        self.waiting: deque[Entry] = deque()  # committed entries that are not applied yet
        self.waiting_bytes = 0
        self.after_entry: Mapping[Index, Callable[[], None]] = {}  # to call before the next entry
        self._coming = self._find_pending_configurations()

    def _find_pending_configurations(self) -> deque[tuple[Index, Index, Configuration]]:
        """The committed configurations not in force yet, with the entry that activates each."""
        return deque(
            (index + configuration.window, index, configuration)
            for index, configuration in self._storage.pending_configurations
        )

    def add(self, entries: Sequence[Entry], now: float) -> None:
        """Add the next committed entries."""
        if not self.waiting:
            self.apply_at = now + DEFER_S
        self.waiting += entries
        for entry in entries:
            self.waiting_bytes += len(entry.data)

    @buggify("late-apply")
    def apply(self, now: float) -> None:
        """Apply a slice of the committed entries, and answer their clients; see `is_blocked`.

        Raises:
            UnreadableEntry: a newer version wrote the entry, so this replica cannot continue.
        """
        committed, is_ready = self.waiting, self._is_ready
        self.is_blocked = is_ready is not None and not is_ready(committed[0].index)
        if self.is_blocked:
            self.apply_at = now + BLOCKED_S
            return
        if self._requests.commands:
            self._ports.flush()
        else:
            self._ports.flush_and_yield()  # no client waits here, and the leader may need this core
        if len(committed[0].data) >= PREPARED_BYTES and self._spent_turn_preparing(committed[0]):
            self.apply_at = 0.0
            return
        entries = size_bytes = 0
        while committed and entries < SLICE_ENTRIES and size_bytes < SLICE_BYTES:
            if entries and (self._state.full_chunks or len(committed[0].data) >= PREPARED_BYTES):
                break
            if entries and is_ready is not None and not is_ready(committed[0].index):
                break
            entry = committed.popleft()
            self._apply_entry(entry)
            if entry.index in self.after_entry:
                self.after_entry[entry.index]()
            entries += 1
            size_bytes += len(entry.data)
        self.waiting_bytes -= size_bytes
        while self._coming and self._coming[0][0] <= entry.index:
            self._activate_configuration(*self._coming.popleft()[1:])
        self.apply_at = 0.0 if committed else NEVER
        if self._state.full_chunks:
            self.write_out_at = now
        elif self.write_out_at == NEVER:
            self.write_out_at = now + self._settings.write_behind_s

    def shorten_backlog(self, max_bytes: int, now: float) -> None:
        """Apply up to `max_bytes` of the entries that exceed the backlog's limit.

        A member that catches up receives more than a slice per turn, and would otherwise collect
        the leader's whole log in memory.
        """
        target_bytes = max(BACKLOG_BYTES, self.waiting_bytes - max_bytes)
        while self.waiting_bytes > target_bytes:
            self.apply(now)
            if self.is_blocked:
                return
            while self._state.full_chunks:
                self.flush_chunk(now)

    def _spent_turn_preparing(self, entry: Entry) -> bool:
        """Whether this turn was used to prepare a very long command."""
        return (
            entry.kind == EntryKind.COMMAND
            and entry.machine == MACHINE
            and entry.version <= self._version
            and self._machine.prepare(command_of(entry))
        )

    def flush_chunk(self, now: float) -> None:
        """Write one chunk to the store, after the answers of this turn have left."""
        self._ports.flush()
        self._storage.flush_chunk()
        if self._state.full_chunks:
            self.write_out_at = now
        elif self._state.pending_chunks():
            self.write_out_at = now + self._settings.write_behind_s
        else:
            self.write_out_at = NEVER

    def snapshot_installed(self) -> None:
        """Reset after a snapshot, which includes all entries committed before."""
        self.waiting.clear()
        self.waiting_bytes = 0
        self._coming = self._find_pending_configurations()
        self._requests.commands_skipped(self._state.applied[0])
        self._machine.load()
        self.write_out_at = self.apply_at = NEVER

    def shutdown(self) -> None:
        """Write the applied state to the store, so that a restart replays almost nothing."""
        while self._storage.flush_chunk():
            pass

    def _apply_entry(self, entry: Entry) -> None:
        if entry.kind == _COMMAND:
            if entry.machine != MACHINE or entry.version > self._version:
                raise UnreadableEntry(entry, self._version)
            command = command_of(entry)
            waited_for = entry.index in self._requests.commands
            if waited_for and entry.version < SHARED_FORMAT:
                self._requests.refuse_if_shared(entry.index)
            ahead = waited_for and self._replies_early(command)
            early = partial(self._reply_early, entry.id) if ahead else None
            body = self._machine.apply(command, early)
            if waited_for:
                self._requests.answer_command(entry.index, entry.term, body)
            elif self._requests.recent_answers is not None and entry.version >= SHARED_FORMAT:
                self._requests.recent_answers.add(entry.id, body)
        elif entry.kind == EntryKind.CONFIGURATION:
            self._configuration_applied(entry)
        elif entry.kind != EntryKind.NOOP:
            raise UnreadableEntry(entry, self._version)
        self._state.end_entry(entry.index, entry.term, entry.time_us)

    @buggify("early-answer")
    def _replies_early(self, command: Command) -> bool:
        """Whether to send the answer before applying: for long commands, and for the last one.

        The last answer shares its packet with the earlier ones, so this needs no extra system call.
        """
        return len(command.data) >= LONG_BYTES or not self.waiting

    def _reply_early(self, entry: EntryId, answer: bytes) -> None:
        """Send the answer of a command before the command is applied."""
        self._requests.answer_command(entry.index, entry.term, answer)
        self._ports.flush()

    def _configuration_applied(self, entry: Entry) -> None:
        configuration = msgspec.msgpack.decode(entry.data, type=Configuration)
        self._storage.configuration_applied(entry.index, configuration)
        if configuration.window:
            at = entry.index + configuration.window
            self._coming.append((at, entry.index, configuration))
        else:
            self._activate_configuration(entry.index, configuration)

    def _activate_configuration(self, index: Index, configuration: Configuration) -> None:
        """The configuration of entry `index` takes effect."""
        self._configured(index, configuration)
        me = self._storage.identity.id
        members = {str(peer.id): peer.role.name.lower() for peer in configuration.peers}
        fields = {"index": index, "joint": configuration.joint, "members": members}
        self._ports.event("configuration", fields)
        if not configuration.joint and me not in configuration.ids and configuration.peers:
            self._ports.event("removed", {"index": index})


def command_of(entry: Entry) -> Command:
    """An entry as its state machine gets it."""
    retimed, version = type(entry) is Retimed, entry.version
    if version < STAMPED_FORMAT:
        return Command(entry.index, entry.term, entry.time_us, version, entry.data, retimed)
    data, stamp = split_stamp(entry.data)
    return Command(entry.index, entry.term, entry.time_us, version, data, retimed, stamp)
