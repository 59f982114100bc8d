"""The leases that a client keeps alive, without clock, tasks or I/O.

    grant --> held --every third of its time to live, one renewal for all that are due--> held
               |
               +-- ended by the client, by the cluster, or because all renewals failed in time

Rules of this file
- The client treats a lease as ended as soon as it may have ended: one time to live after it sent
  the last successful renewal, by its own clock. An ended lease never revives.
- If the client did not run for so long, the leader may have renewed the lease, because the process
  was connected. So the client first asks, and relies on nothing new until it has the answer.
- While a lease lasts, the client keeps a question about it open at the leader. If the connection
  ends and the client does not ask again within the grace period, the leader ends the lease.
- Callbacks may call any method here.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from raycons import errors
from raycons.runtime.state_machines.kv.coordination import (
    GrantLease,
    LeaseGranted,
    LeasesRenewed,
    RenewLeases,
    RevokeLease,
    WaitForLeaseEnd,
)
from raycons.runtime.state_machines.kv.formats import Coordination, Question

Callback = Callable[[Any], None]  # called with the result, or with the exception

RENEWALS = 3  # for each time to live, so that two may fail
RETRY_S = 0.05  # between attempts that failed at once
RENEWAL_BATCH = 1000  # the most leases that one operation renews


class LeaseEnvironment(Protocol):
    """The environment of the leases: a clock, timers, and the client."""

    def now(self) -> float:
        """Seconds of a clock that counts suspension."""

    def call_later(self, seconds: float, call: Callable[[], None]) -> None:
        """Call `call` later, never synchronously."""

    def submit(self, operation: Coordination, timeout_s: float, then: Callback) -> None:
        """Carry out an operation."""

    def ask(self, question: Question, then: Callback) -> None:
        """Ask a question that the leader answers when there is news."""

    def report_held_leases(self, leases: tuple[int, ...]) -> None:
        """Report to all members which leases this client holds in all, now and when it connects."""

    def grace_s(self) -> float:
        """How long the leader waits for this client after its connection has ended."""


@dataclass(slots=True, eq=False, repr=False)
class ClientLease:
    """A lease that was granted to this client."""

    id: int
    ttl_s: float
    lost: Callable[[str], None]
    ended: bool = False
    given_back: bool = False  # it ended with the program, whose last steps may still release it
    in_doubt: bool = False  # its time has passed while the client did not run
    resumed_at: float = -math.inf  # when the client last ran again after missing a renewal
    renew_at: float = -math.inf
    expires_at: float = -math.inf

    def renewed(self, sent_at: float) -> None:
        """Extend the lease; the cluster counts its time to live from `sent_at` or later.

        Answers can arrive out of order, so the answer to an older renewal changes nothing.
        """
        if sent_at + self.ttl_s > self.expires_at:
            self.expires_at = sent_at + self.ttl_s
            self.renew_at = sent_at + self.ttl_s / RENEWALS
            self.in_doubt = False

    def note_running(self, now: float) -> None:
        """The client runs now. If a renewal is overdue by a whole interval, it did not before."""
        if now >= self.renew_at + self.ttl_s / RENEWALS:
            self.resumed_at = now

    def allow_late_renewal(self, now: float) -> bool:
        """Allow one more renewal, if the client did not run when it should have sent the last ones.

        Returns False if it did, or if it has asked before and got no answer.
        """
        self.note_running(now)
        until = self.resumed_at + self.ttl_s / RENEWALS
        if self.in_doubt or now >= until:
            return False
        self.in_doubt = True
        self.renew_at, self.expires_at = now, until
        return True


class LeaseKeeper:
    """Grants, renews and ends leases for one client."""

    def __init__(self, ports: LeaseEnvironment, owner: bytes = b"") -> None:
        """`owner` describes this program in listings of leases."""
        self._ports = ports
        self._owner = owner
        self._leases: dict[int, ClientLease] = {}
        self._rings_at = math.inf
        self._reports = False  # whether it will report to the members what it holds
        self._closed = False

    def grant(self, ttl_s: float, granted: Callback, lost: Callable[[str], None]) -> None:
        """Begin a lease; calls `granted` with a ClientLease, or with an exception.

        `lost` is called once, with the reason, when the lease ends, unless `revoke` ended it.
        """
        sent_at = self._ports.now()

        def answered(result: Any) -> None:
            if not isinstance(result, LeaseGranted):
                granted(result)
                return
            lease = ClientLease(result.lease, ttl_s, lost)
            lease.renewed(sent_at)
            if self._closed:  # `close` did not end this lease
                self._ports.submit(RevokeLease(lease.id), ttl_s, _ignore)
                granted(errors.Closed("the client was closed"))
                return
            if (now := self._ports.now()) < lease.expires_at:
                lease.renew_at = max(lease.renew_at, now)  # a slow grant is not a missed renewal
            self._leases[lease.id] = lease
            self._report()
            self._set_timer(lease.renew_at)
            self._stay_connected(lease)
            granted(lease)

        self._ports.submit(GrantLease(round(ttl_s * 1e6), self._owner), ttl_s, answered)

    def revoke(self, lease: ClientLease, then: Callback) -> None:
        """End a lease; calls `then` with whether it had lasted until now, or with an exception."""
        if lease.ended:
            then(False)
            return
        self._forget(lease)
        self._revoke(lease, then)

    def has_run_out(self, lease: ClientLease) -> bool:
        """Whether the lease has ended, or its time has passed by this client's clock."""
        now = self._ports.now()
        if lease.ended or now < lease.expires_at:
            return lease.ended
        if lease.allow_late_renewal(now):
            self._set_timer(now)
        else:
            self.mark_lost(lease, f"the cluster could not be reached for {lease.ttl_s:g} s")
        return lease.ended

    def mark_lost(self, lease: ClientLease, reason: str) -> None:
        if not lease.ended:
            self._forget(lease)
            self._ports.submit(RevokeLease(lease.id), lease.ttl_s, _ignore)
            lease.lost(reason)

    def close(self) -> None:
        """End all leases."""
        self._closed = True
        for lease in [*self._leases.values()]:
            self.mark_lost(lease, "the client was closed")

    def release_at_exit(self) -> None:
        """End all leases because the program ends; `lost` is not called."""
        for lease in [*self._leases.values()]:
            lease.given_back = True
            self.revoke(lease, _ignore)

    def _forget(self, lease: ClientLease) -> None:
        lease.ended = True
        del self._leases[lease.id]
        self._report()

    def _report(self) -> None:
        """Report all leases, once for all changes of a moment."""
        if not self._reports:
            self._reports = True
            self._ports.call_later(0.0, self._report_now)

    def _report_now(self) -> None:
        self._reports = False
        self._ports.report_held_leases(tuple(self._leases))

    def _revoke(self, lease: ClientLease, then: Callback) -> None:
        """Retry until the cluster answers, or the lease has expired."""

        def ended(result: Any) -> None:
            if is_transient(result) and self._ports.now() < lease.expires_at:
                self._ports.call_later(RETRY_S, lambda: self._revoke(lease, then))
            else:
                then(result if isinstance(result, Exception) else result.ended)

        self._ports.submit(RevokeLease(lease.id), lease.ttl_s, ended)

    # --- renewal ----------------------------------------------------------------------------------

    def _set_timer(self, at: float) -> None:
        """Check the leases at `at`, or before."""
        if at < self._rings_at:
            self._rings_at = at
            self._ports.call_later(max(at - self._ports.now(), 0.001), lambda: self._on_timer(at))

    def _on_timer(self, at: float) -> None:
        if at != self._rings_at:
            return  # an earlier timer replaced this one, and sets the next
        self._rings_at = math.inf
        now = self._ports.now()
        for lease in [*self._leases.values()]:
            self.has_run_out(lease)
        # Include leases that are due soon, so that leases granted one by one share renewals.
        leases = self._leases.values()
        due = [each for each in leases if each.renew_at - each.ttl_s / RENEWALS / 4 <= now]
        for first in range(0, len(due), RENEWAL_BATCH):
            self._renew(due[first : first + RENEWAL_BATCH], now)
        if self._leases:
            self._set_timer(min(min(each.renew_at, each.expires_at) for each in leases))

    def _renew(self, leases: list[ClientLease], now: float) -> None:
        timeout_s = min(lease.ttl_s for lease in leases) / RENEWALS
        for lease in leases:
            lease.note_running(now)
            lease.renew_at = now + lease.ttl_s / RENEWALS

        def renewed(result: Any) -> None:
            ended = result.ended if isinstance(result, LeasesRenewed) else ()
            for lease in leases:
                if lease.ended:
                    continue
                if lease.id in ended:
                    self.mark_lost(lease, "its lease has ended")
                elif isinstance(result, LeasesRenewed):
                    lease.renewed(now)
                else:
                    # Never postpone it: an overdue renewal shows that the client did not run.
                    lease.renew_at = min(lease.renew_at, self._ports.now() + RETRY_S)
                    self._set_timer(lease.renew_at)

        self._ports.submit(RenewLeases(tuple(lease.id for lease in leases)), timeout_s, renewed)

    def _stay_connected(self, lease: ClientLease) -> None:
        """Keep a question open; its connection shows the cluster that this client is alive."""

        def answered(result: Any) -> None:
            if lease.ended:
                return
            if isinstance(result, LeasesRenewed) and result.ended:
                self.mark_lost(lease, "its lease has ended")
            elif isinstance(result, LeasesRenewed):
                self._stay_connected(lease)
            else:
                self._ports.call_later(RETRY_S, lambda: self._stay_connected(lease))

        self._ports.ask(WaitForLeaseEnd(lease.id, round(self._ports.grace_s() * 1e6)), answered)


def is_transient(result: Any) -> bool:
    """Whether to retry after `result`; all operations on leases can be repeated."""
    if isinstance(result, errors.Closed):
        return False
    return isinstance(result, errors.NotApplied | errors.OutcomeUnknown)


def _ignore(result: Any) -> None:
    pass
