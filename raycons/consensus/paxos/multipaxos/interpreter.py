"""What a chosen entry means: whether it takes effect, and at which replicated time.

A new leader proposes again whatever may have been chosen, and must not change it. So an entry can
be chosen long after its leader was deposed, behind entries that this leader never saw:

    slot      7       8       9
    ballot    1       2       1       leader 1 stored 8 and 9 only on its own disk, and failed;
    time      1 s     2 s     19 s    leader 2 never heard of them; leader 3 found slot 9

Such an entry is *void*: it counts as a no-op. No client was told otherwise, because entries are
applied in order. There are two rules:

- An entry is void if one with a higher ballot precedes it. Its time comes from another clock, and
  its leader may have acted on a state that never came about. This rule begins with format 7.
- A configuration is void if the previous one is not in force yet, because its leader started from
  an older one.

Logs and messages hold entries as they were proposed. Everything that acts on them reads them
through an `Interpreter`: each role, a member that catches up or restarts, and the archive's replay.
"""

from collections.abc import Iterable

import msgspec

from raycons.consensus.configuration import Configuration, decode_configuration
from raycons.consensus.contract import Entry, EntryKind, Retimed
from raycons.consensus.paxos.multipaxos.ballots import Ballot
from raycons.consensus.paxos.multipaxos.eras import era_of
from raycons.consensus.quorum import Index

ORDERED_BALLOTS = 7  # the first format in which an entry behind a higher ballot is void


class Interpreter(msgspec.Struct):
    """Interprets consecutive chosen entries. Each stored state and snapshot implies its fields."""

    term: Ballot  # of the last entry that it returned
    time_us: int  # of that entry
    era_first: Index = 0  # the first slot in which the newest configuration is in force

    def interpret(self, entry: Entry) -> Entry:
        """The next chosen entry, as it is applied."""
        if entry.term < self.term and entry.version >= ORDERED_BALLOTS:
            # It takes the higher ballot, so that a state that ends here still records that one.
            return Entry(entry.index, self.term, EntryKind.NOOP, 0, 1, self.time_us, b"")
        if entry.kind == EntryKind.CONFIGURATION:
            if entry.index <= self.era_first:
                entry = msgspec.structs.replace(entry, kind=EntryKind.NOOP, data=b"")
            else:
                self.era_first = entry.index + decode_configuration(entry.data).window
        if entry.time_us < self.time_us:  # replicated time never runs backward
            entry = Retimed(
                *entry.id, entry.kind, entry.machine, entry.version, self.time_us, entry.data
            )
        self.term, self.time_us = entry.term, entry.time_us
        return entry


def without_void(
    slot: Index, configuration: Configuration, upcoming: Iterable[tuple[Index, Configuration]]
) -> tuple[tuple[Index, Configuration], ...]:
    """The valid ones among the stored configurations that follow the one of `slot`.

    Up to 0.7.0, proposers and acceptors also stored void ones. If one is already in force there,
    that member alone cannot tell. It then disagrees with the replicas until a further change, and
    the cluster's status says so.
    """
    eras = [era_of(slot, configuration)]
    for index, later in upcoming:
        if index > eras[-1].first:
            eras.append(era_of(index, later))
    return tuple((era.slot, era.configuration) for era in eras[1:])
