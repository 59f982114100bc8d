"""Computes which chosen entries are void, and which configuration decides in each slot."""

from typing import NamedTuple

from raycons.consensus.configuration import Configuration, decode_configuration
from raycons.consensus.contract import Entry, EntryId, EntryKind
from raycons.consensus.quorum import Index
from raycons.lab.simulation.quorums import check_quorum_intersection


class ActiveConfiguration(NamedTuple):
    """A configuration in force."""

    first: Index  # the first slot in which it decides
    slot: Index  # in which it was chosen
    configuration: Configuration


class ConfigurationHistory:
    """The eras of a group that begins with `first`."""

    def __init__(self, first: Configuration) -> None:
        self.void: set[Index] = set()
        self._ballots = [0]  # the highest one up to each slot of the chosen prefix
        self._beyond_gap: dict[Index, Entry] = {}
        self._eras = [ActiveConfiguration(0, 0, first)]

    @property
    def newest(self) -> Configuration:
        """The last chosen configuration, which may not be in force yet."""
        return self._eras[-1].configuration

    def at(self, slot: Index) -> Configuration:
        """The configuration that decides in a slot."""
        return next(era.configuration for era in reversed(self._eras) if era.first <= slot)

    def starting_at(self, slot: Index) -> Configuration | None:
        """The configuration whose first slot this is, if there is one."""
        return next((era.configuration for era in self._eras if era.first == slot), None)

    def known_at(self, commit: Index) -> list[Index]:
        """The slots of the configuration in force at `commit`, and of any later one up to there."""
        in_force = max(era.slot for era in self._eras if era.first <= commit)
        return [era.slot for era in self._eras if in_force <= era.slot <= commit]

    def applied_id(self, slot: Index) -> EntryId | None:
        """The id under which a slot is applied; None unless it is in the chosen prefix."""
        return EntryId(slot, self._ballots[slot]) if slot < len(self._ballots) else None

    def on_chosen(self, entry: Entry) -> None:
        """An entry is chosen, in any order.

        Raises Violation if the quorums of the two phases do not meet.
        """
        self._beyond_gap[entry.index] = entry
        while len(self._ballots) in self._beyond_gap:
            self._extend_prefix(self._beyond_gap.pop(len(self._ballots)))

    def _extend_prefix(self, entry: Entry) -> None:
        slot, is_change = entry.index, entry.kind == EntryKind.CONFIGURATION
        self._ballots.append(max(entry.term, self._ballots[-1]))
        if entry.term < self._ballots[-1] or (is_change and slot <= self._eras[-1].first):
            self.void.add(slot)
        elif is_change:
            change = decode_configuration(entry.data)
            check_quorum_intersection(change)
            self._eras.append(ActiveConfiguration(slot + change.window, slot, change))
