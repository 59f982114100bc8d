"""Calls that kill the member that runs them, until an operator fixes the hosts."""

from raycons.errors import StoreError
from raycons.lab.simulation.world import Violation
from raycons.runtime.objects.calls import current_call

# Members have copies of the simulated program, but import this module. So it stands for their
# hosts. Each run begins with empty sets.
deadly: set[str] = set()  # the tokens of calls
dropped: set[int] = set()  # the ids in the `Skip` entries that are committed


class Died(StoreError):
    """Ends a simulated process, which then restarts."""


def check_dates(last_us: int, date_us: int) -> None:
    """A call has read the date."""
    if date_us <= last_us:
        raise Violation("dates-increase", f"the date went from {last_us} to {date_us}")


def enter(token: str) -> None:
    """A member begins the call with this token."""
    if (id := current_call()._id) in dropped:
        raise Violation("dropped-calls", f"a member runs call {id}, which was dropped")
    if token in deadly:
        raise Died(token)
