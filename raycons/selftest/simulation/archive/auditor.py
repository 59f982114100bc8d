"""What must hold for clusters that share an archive."""

from collections.abc import Iterable

from raycons.features.archive.core.format import Claim
from raycons.lab.simulation.world import Violation


class Auditor:
    """Knows what each run began with, what it confirmed, and which numbers it handed out."""

    def __init__(self) -> None:
        self._began: dict[Claim, set[bytes]] = {}
        self._confirmed: dict[Claim, set[bytes]] = {}
        self._numbers: dict[tuple[str, str, int], int] = {}  # -> the run that founded the disks

    def began(self, claim: Claim, keys: set[bytes]) -> None:
        """A run serves, and has these keys."""
        self._began[claim] = keys
        for earlier, confirmed in self._confirmed.items():
            _check_kept(earlier, confirmed, claim, keys)

    def confirmed(self, claim: Claim, keys: Iterable[bytes]) -> None:
        """`sync` has returned, or the run has ended in order, after these keys were written."""
        new = {*keys}
        self._confirmed.setdefault(claim, set()).update(new)
        for later, held in self._began.items():
            _check_kept(claim, new, later, held)

    def handed_out(self, uuid: str, founder: int, kind: str, number: int) -> None:
        """A client got a revision or an id, which other systems may now remember."""
        before = self._numbers.setdefault((uuid, kind, number), founder)
        if before != founder:
            both = f"the disks of run {before} and those of run {founder}"
            raise Violation("numbers-are-unique", f"{both} handed out {kind} {number}")


def _check_kept(earlier: Claim, confirmed: set[bytes], later: Claim, held: set[bytes]) -> None:
    if earlier.since != later.since or earlier.run > later.run:
        return
    if earlier.run == later.run:
        if earlier != later:
            raise Violation("one-owner", f"two clusters serve as run {later.run}")
    elif lost := confirmed - held:
        what = f"{min(lost)!r}, which run {earlier.run} confirmed"
        raise Violation("archived-is-kept", f"run {later.run} serves without {what}")
