"""Decides which databases a resolver asks in a round, without clock and I/O.

A connection that stays open is in the way of others: of `DROP DATABASE`, or of a program whose
database allows few connections. So the resolver asks a database in each round only while something
is open there. It asks all of them soon after a coordinator has begun or ended, because a dead one
leaves prepared transactions without a record, and now and then at any time, because a database may
return to an older state. One that has not answered may hold anything, so it is asked until it does.
"""

from collections.abc import Collection, Iterable

from raycons.consensus.commitment.recovery import Survey

SHARE = 0.1  # of the time since the last event: the pause until all databases are asked again
LONGEST_PAUSE_S = 60.0
SILENT_PAUSE_S = 1.0  # between two questions to the databases that did not answer


class Attention:
    """What one resolver watches.

    >>> attention = Attention(now=0.0)
    >>> [at for at in range(1, 100) if attention.choose(at, {"db1"}, [])][-3:]
    [74, 83, 93]
    >>> attention.choose(95, {"db1", "db2"}, [["db2"]])
    {'db2'}
    """

    def __init__(self, now: float) -> None:
        self._event_at = now
        self._asked_at = now - LONGEST_PAUSE_S
        self._silent_asked_at = now
        self.holding: Collection[str] = ()  # the databases where something was open last time

    def event(self, now: float) -> None:
        """A coordinator has begun or ended."""
        self._event_at = now

    def choose(
        self,
        now: float,
        databases: Collection[str],
        open: Iterable[Collection[str]],
        silent: Collection[str] = (),
    ) -> set[str]:
        """The databases to ask now; `open` has those of each transaction on record."""
        if now - self._asked_at >= min((now - self._event_at) * SHARE, LONGEST_PAUSE_S):
            self._asked_at = self._silent_asked_at = now
            return {*databases}
        wanted = {*self.holding}.union(*open)
        if now - self._silent_asked_at >= SILENT_PAUSE_S:
            self._silent_asked_at = now
            wanted.update(silent)
        return wanted.intersection(databases)

    def surveyed(self, now: float, survey: Survey) -> None:
        """This was open; the other databases need no connection until they are chosen again."""
        self.holding = {at for each in survey.transactions() for at in each.waits_for}
        if self.holding:
            self._event_at = now
