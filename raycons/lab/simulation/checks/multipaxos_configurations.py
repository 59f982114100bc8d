"""Computes which configuration decides in each slot, from all chosen changes."""

from __future__ import annotations

from typing import NamedTuple

from raycons.consensus.configuration import Configuration
from raycons.consensus.quorum import Index
from raycons.lab.simulation.checks.quorums import check_quorum_intersection


class ActiveConfiguration(NamedTuple):
    """A configuration in force."""

    first: Index  # the first slot in which it decides
    slot: Index  # in which it was chosen
    configuration: Configuration


class ConfigurationHistory:
    """The eras of a group that begins with `first`."""

    def __init__(self, first: Configuration) -> None:
        self._changes: dict[Index, Configuration] = {}  # all chosen ones, even if void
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

    def on_chosen(self, slot: Index, configuration: Configuration) -> None:
        """A change is chosen. A deposed leader's change may be chosen too late, and is then void.

        Slots are chosen in any order, so every call computes all eras again. Raises Violation if
        the quorums of the two phases do not meet.
        """
        check_quorum_intersection(configuration)
        self._changes[slot] = configuration
        del self._eras[1:]
        for at, change in sorted(self._changes.items()):
            if at > self._eras[-1].first:
                self._eras.append(ActiveConfiguration(at + change.window, at, change))
