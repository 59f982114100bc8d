"""Finds out whether the members' copies of an object differ, and in what.

At a checkpoint, each member computes digests of the fields, and of each method's results. The
leader puts its own into the log, and the others compare. A member that finds a difference puts that
into the log, too. So all members and callers learn of it, and a transfer of the leader's state does
not hide it. Nothing is deleted or stopped.
"""

from collections.abc import Iterable, Mapping

from raycons.runtime.state_machines.kv.objects import Digests, Divergence

MAX_NAMES = 20  # of each kind, in a finding


class Comparison:
    """One member's part in the comparison."""

    def __init__(self) -> None:
        self.recorded = Divergence(-1)  # in the log
        self.found = Divergence(-1)  # by this member, or in the log
        self.own: Digests | None = None
        self.compared = 0  # the last checkpoint at which it had both digests
        self._published: Digests | None = None

    def reset(self, recorded: Divergence) -> None:
        """Continue from a snapshot, or with a new version. Own findings about this one remain."""
        if recorded.version != self.found.version:
            self.found, self.own = recorded, None
        self.recorded, self.found = recorded, _merged(self.found, recorded)

    def record(self, finding: Divergence) -> None:
        """The log has a member's finding."""
        if finding.version == self.recorded.version:
            self.reset(_merged(self.recorded, finding))

    def computed(self, own: Digests) -> None:
        """This member has its digests at a checkpoint."""
        self.own = own
        self._compare()

    def published(self, digests: Digests) -> None:
        """The log has a member's digests."""
        self._published = digests
        self._compare()

    def queried(self, fields: Mapping[str, int], queries: Iterable[str]) -> None:
        """The fields have these digests after some queries, and no call, since the checkpoint."""
        if self.own is not None and (changed := _differing(self.own.fields, fields)):
            self._note(Divergence(self.found.version, changed, (), tuple(queries)))

    def due(self) -> Digests | None:
        """This member's digests, if the log has none for their checkpoint."""
        known = 0 if self._published is None else self._published.checkpoint
        return self.own if self.own is not None and self.own.checkpoint > known else None

    def unreported(self) -> Divergence | None:
        """This member's finding, if the log lacks a part of it."""
        return None if _merged(self.recorded, self.found) == self.recorded else self.found

    def _compare(self) -> None:
        own, other = self.own, self._published
        if own is not None and other is not None and own.checkpoint == other.checkpoint:
            self.compared = own.checkpoint
            fields = _differing(own.fields, other.fields)
            self._note(
                Divergence(self.found.version, fields, _differing(own.methods, other.methods))
            )

    def _note(self, finding: Divergence) -> None:
        self.found = _merged(self.found, finding)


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
    cause = (
        "Methods must not depend on the clock, random numbers, I/O or the order of a set (see "
        "raycons.current_call), and queries must not change fields"
    )
    if finding.queries:
        cause = f"The query {' or '.join(finding.queries)} changes the object"
    return (
        f"the members' copies of {name} differ in {', and in '.join(places)}. {cause}. Fix the "
        "class, and start it with a higher version whose __upgrade__ resets what differs"
    )


def _differing(ours: Mapping[str, int], theirs: Mapping[str, int]) -> tuple[str, ...]:
    """The names with different digests. A digest of 0 cannot be compared, and neither can none."""
    names = ours.keys() | theirs.keys() if ours and theirs else ()
    pairs = {name: (ours.get(name), theirs.get(name)) for name in names}
    return tuple(sorted(name for name, (a, b) in pairs.items() if a != b and 0 not in (a, b)))


def _merged(old: Divergence, new: Divergence) -> Divergence:
    def union(first: tuple[str, ...], second: tuple[str, ...]) -> tuple[str, ...]:
        return (*first, *sorted({*second} - {*first}))[:MAX_NAMES]

    return Divergence(
        old.version,
        union(old.fields, new.fields),
        union(old.methods, new.methods),
        union(old.queries, new.queries),
    )
