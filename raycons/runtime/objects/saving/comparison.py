"""Finds out whether the members' copies of an object differ, and in what.

The leader logs digests of its results soon after the calls, and digests of its fields after each
checkpoint. The other members compare these with their own. A member that finds a difference no
longer answers from its copy, and logs its finding. That entry stops the object on all members until
the next version; see `adoption`.

A false alarm would stop a service, so only two digests of the same calls or checkpoint count.

Before format 10, the results were compared at checkpoints, too, and a finding stopped nothing.
"""

from collections import deque
from collections.abc import Mapping

from raycons.runtime.state_machines.kv.objects import (
    Digests,
    Divergence,
    Results,
    StoppingDivergence,
)

MAX_NAMES = 20  # of each kind, in a finding
ADVICE = (
    "A method must not depend on I/O, on its process, on addresses, or on the order of a set "
    "literal or comprehension: sort such a set, or build it with set(). A method "
    "that changes the object should not be a query."
)
RESULTS_US = 200_000  # from a call to the entry with the digest of its result


class Comparison:
    """One member's part in the comparison.

    Attributes:
        is_stopped: whether the log has a finding that stops the object.
        differs: whether this member has found that its copy differs, and must not answer from it.
    """

    def __init__(self) -> None:
        self.recorded = Divergence(-1)  # in the log
        self.found = Divergence(-1)  # by this member, or in the log
        self.is_stopped = self.differs = False
        self.own: Digests | None = None
        self.compared = 0  # the last checkpoint at which it had both digests
        self.published_at = 0  # the checkpoint of the latest digests in the log
        self._published: Digests | None = None
        # The last id, the time and the digests of each record whose results are not in the log.
        # A checkpoint has None. It ends a `Results`, so a restored member can compare the rest.
        self._unlogged: deque[tuple[int, int, dict[str, int] | None]] = deque()
        self._logged = 0  # the id before these

    def reset(self, recorded: Divergence) -> None:
        """Continue from a snapshot, or with a new version. Own findings about this one remain."""
        if (recorded.version, recorded.stops) != (self.found.version, self.found.stops):
            self.found, self.own, self.differs = recorded, None, False
        self.recorded, self.found = recorded, _merged(self.found, recorded)
        self.is_stopped = recorded.stops and bool(recorded.fields or recorded.methods)

    def restart(self, id: int = 0) -> None:
        """The member has another copy, which includes the operations up to this id."""
        self._unlogged.clear()
        self._logged = id

    def restored(self, checkpoint: int, fields: dict[str, int]) -> None:
        """The copy is from the snapshot at this checkpoint, which may have its digests."""
        self.restart(checkpoint)
        if fields:
            self.computed(Digests(checkpoint, fields, {}))

    def adopted(self, id: int) -> None:
        """All members have the same copy from this id on."""
        recorded = self.recorded if self.is_stopped else StoppingDivergence(self.found.version)
        self.recorded = self.found = recorded
        self.own, self.differs = None, False
        self.restart(id)

    def record(self, finding: Divergence) -> bool:
        """The log has a member's finding; returns whether that stops the object now."""
        was_stopped = self.is_stopped
        if (finding.version, finding.stops) == (self.recorded.version, self.recorded.stops):
            self.reset(_merged(self.recorded, finding))
        return self.is_stopped and not was_stopped

    def unreported(self) -> Divergence | None:
        """This member's finding, if the log lacks a part of it."""
        if self.found == self.recorded or _merged(self.recorded, self.found) == self.recorded:
            return None
        return self.found

    def _note(self, fields: tuple[str, ...], methods: tuple[str, ...]) -> None:
        if fields or methods:
            self.found = _merged(self.found, Divergence(self.found.version, fields, methods))
            self.differs = self.found.stops

    # --- fields -----------------------------------------------------------------------------------

    def computed(self, own: Digests) -> None:
        """This member has its digests at a checkpoint."""
        self.own = own
        self._compare()

    def published(self, digests: Digests) -> None:
        """The log has a member's digests. Only the first ones of a checkpoint count."""
        if digests.checkpoint > self.published_at:
            self._published, self.published_at = digests, digests.checkpoint
        self._compare()

    def has_changed(self, fields: Mapping[str, int]) -> bool:
        """Whether these digests differ from this member's own at the last checkpoint."""
        return self.own is not None and bool(differing(self.own.fields, fields))

    def due(self) -> Digests | None:
        """This member's digests, if the log has none for their checkpoint."""
        is_new = self.own is not None and self.own.checkpoint > self.published_at
        return self.own if is_new and not self.is_stopped else None

    def _compare(self) -> None:
        own, other = self.own, self._published
        if own is not None and other is not None and own.checkpoint == other.checkpoint:
            self.compared = own.checkpoint
            self._note(differing(own.fields, other.fields), differing(own.methods, other.methods))

    # --- results ----------------------------------------------------------------------------------

    def ran(self, through: int, time_us: int, methods: dict[str, int]) -> None:
        """The calls up to this id have had results with these digests."""
        self._unlogged.append((through, time_us, methods))

    def note_checkpoint(self, id: int) -> None:
        self._unlogged.append((id, 0, None))
        self._skip_checkpoints()

    @property
    def results_due_us(self) -> int | None:
        """When the log should get the next `Results`; None if it has all."""
        if not self._unlogged:
            return None
        return self._unlogged[0][1] + (0 if self._unlogged[-1][2] is None else RESULTS_US)

    def due_results(self, time_us: int) -> Results | None:
        """The digests of this member's results, if it is time for them."""
        due_us = self.results_due_us
        if due_us is None or time_us < due_us:
            return None
        ends = (id for id, _, methods in self._unlogged if methods is None)
        through = next(ends, self._unlogged[-1][0])
        return Results(self._logged, through, self._combined(self._logged, through))

    def results_published(self, results: Results) -> None:
        """The log has a member's digests. They may repeat earlier ones, or precede the snapshot."""
        if results.after >= self._logged:
            self._note(
                (), differing(self._combined(results.after, results.through), results.methods)
            )
            while self._unlogged and self._unlogged[0][0] <= results.through:
                self._unlogged.popleft()
            self._logged = results.through
            self._skip_checkpoints()

    def _skip_checkpoints(self) -> None:
        while self._unlogged and self._unlogged[0][2] is None:
            self._logged = self._unlogged.popleft()[0]

    def _combined(self, after: int, through: int) -> dict[str, int]:
        combined: dict[str, int] = {}
        for id, _, methods in self._unlogged:
            if methods and after < id <= through:
                for name, digest in methods.items():
                    combined[name] = hash((combined.get(name, 0), digest))
        return combined


def describe(finding: Divergence, name: str) -> str:
    """A finding about the class `name` in words; "" if the copies agree.

    >>> print(describe(Divergence(0, ("stamp",), ("touch",)), "Bank").partition(". ")[0])
    the members' copies of Bank differ in the field stamp, and in the results of touch
    """
    places = []
    if finding.fields:
        places.append(f"the field{'s' * (len(finding.fields) > 1)} {', '.join(finding.fields)}")
    if finding.methods:
        places.append(f"the results of {', '.join(finding.methods)}")
    if not places:
        return ""
    return (
        f"the members' copies of {name} differ in {', and in '.join(places)}. {ADVICE} Fix the "
        f"class, and start it with version={finding.version + 1}"
    )


def differing(ours: Mapping[str, int], theirs: Mapping[str, int]) -> tuple[str, ...]:
    """The names with different digests. A digest of 0 cannot be compared, and neither can none."""
    names = ours.keys() | theirs.keys() if ours and theirs else ()
    pairs = {name: (ours.get(name), theirs.get(name)) for name in names}
    return tuple(sorted(name for name, (a, b) in pairs.items() if a != b and 0 not in (a, b)))


def _merged(old: Divergence, new: Divergence) -> Divergence:
    def union(first: tuple[str, ...], second: tuple[str, ...]) -> tuple[str, ...]:
        return (*first, *sorted({*second} - {*first}))[:MAX_NAMES]

    names = union(old.fields, new.fields), union(old.methods, new.methods)
    return type(old)(old.version, *names)
