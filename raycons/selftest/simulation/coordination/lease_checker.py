"""Compares what clients assume about their leases and claims with what the group has decided.

leases-last         a lease ends only if its owner ended it, if the owner was disconnected for
                    longer than its grace period, or if it was not renewed for its time to live;
                    a change of leader ends none
grants-are-true     a client holds a claim only if the log has granted it with the same token, and
                    only while the client's lease can be valid
losses-are-true     a client is told that it lost a claim only if it did, and a release succeeds
                    only if the claim was not lost before
beliefs-end         a client notices the end of its lease at the latest when the last renewal
                    that it knows of expires on its own clock; after a pause it may ask once more
"""

from dataclasses import dataclass
from typing import Protocol

from raycons.lab.simulation.environment.network import EndpointId, Network
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import Violation, World
from raycons.runtime.client.claims.leases import RENEWALS
from raycons.runtime.state_machines.kv.claims import ClaimId

ROUNDING_S = 0.01  # more than the delay of timers
CHECK_INTERVAL_S = 0.05  # between the checks of a client's assumptions during and after a pause


class LeaseOwner(Protocol):
    """A client's process."""

    id: EndpointId
    incarnation: int
    running: bool
    paused: bool
    resumed_at: float  # the end of its last pause, in virtual seconds


@dataclass
class LeaseRecord:
    """A lease, and what its owner knows about it."""

    owner: EndpointId
    began_at: float  # virtual seconds, as all times here
    renewed_at: float | None = None  # when the last answered renewal was sent
    given_back: bool = False  # whether its owner has asked to end it
    ended: bool = False


class LeaseChecker:
    """Checks all clients that hold leases."""

    def __init__(self, world: World, network: Network, scenario: Scenario, grace_s: float) -> None:
        assert scenario.sharing is not None
        self.granted: dict[ClaimId, int] = {}  # all grants in the log, with their tokens
        self._world = world
        self._network = network
        self._ttl_s = scenario.sharing.ttl_s
        # A leader's clock may run fast. When it has counted a lease's whole time to live, at least
        # this share of the time has passed.
        self._slowest = 0.0 if scenario.jumps else 1 / (1 + scenario.drift)
        self._grace_s = grace_s
        self._leases: dict[int, LeaseRecord] = {}
        self._believed: dict[ClaimId, LeaseOwner] = {}
        self._taken: set[ClaimId] = set()
        self._given_up: set[ClaimId] = set()
        self._doubtful: set[ClaimId] = set()
        self._counted: set[int] = set()
        self._finished: set[int] = set()
        # A grant can end before its client hears of it; the repeated request then gets another.
        self._taken_tokens: set[tuple[ClaimId, int | None]] = set()
        self._tokens: dict[ClaimId, int] = {}  # that the clients were told

    # --- what the log says ------------------------------------------------------------------------

    def on_granted(self, lease: int, owner: bytes) -> None:
        self._leases[lease] = LeaseRecord(int(owner), self._world.now)

    def on_revoked(self, lease: int, *, ran_out: bool) -> None:
        """An entry ends the lease on request; `ran_out`: it had expired by replicated time."""
        if not (self._leases[lease].given_back or ran_out):
            raise Violation("leases-last", f"lease {lease} was ended, but not by its owner")
        self._leases[lease].ended = True

    def owner_died(self, lease: int) -> None:
        """An entry ends the lease because its owner's connection ended."""
        tenancy = self._leases[lease]
        latest = self._world.now - self._grace_s * self._slowest
        ends = self._network.streams[tenancy.owner]
        if not any(tenancy.began_at <= end <= latest for end in ends):
            raise Violation(
                "leases-last",
                f"lease {lease} was ended as if client {tenancy.owner} had been disconnected for "
                f"{self._grace_s} s, but its last connections ended at {ends[-3:]}",
            )
        tenancy.ended = True

    def on_expired(self, lease: int) -> None:
        """An entry ends the lease because it was not renewed in time."""
        tenancy = self._leases[lease]
        renewed_at = tenancy.renewed_at
        if renewed_at is not None:
            idle_s = self._world.now - renewed_at
            if idle_s < self._ttl_s * self._slowest - ROUNDING_S:
                raise Violation(
                    "leases-last",
                    f"lease {lease} expired {idle_s:.3f} s after a successful renewal, with "
                    f"{self._ttl_s} s to live",
                )
        tenancy.ended = True

    def on_claim_revoked(self, claim: ClaimId) -> None:
        """A granted claim has ended without a release by its owner."""
        self._taken.add(claim)
        self._taken_tokens.add((claim, self.granted.get(claim)))
        if claim in self._believed:
            self._schedule_check(claim)

    def on_claim_released(self, claim: ClaimId) -> None:
        """An entry ends a granted claim because its owner has released it."""
        self._given_up.add(claim)

    # --- reports of the clients -------------------------------------------------------------------

    def on_revoke_sent(self, lease: int) -> None:
        self._leases[lease].given_back = True

    def on_renewed(self, lease: int, sent_at: float) -> None:
        """A client learned that a request sent at `sent_at` has granted or renewed its lease."""
        tenancy = self._leases[lease]
        tenancy.renewed_at = max(sent_at, tenancy.renewed_at or sent_at)

    def on_acquired(self, client: LeaseOwner, claim: ClaimId, token: int) -> None:
        """A client was told that its claim was granted."""
        if self.granted.get(claim) != token:
            raise Violation(
                "grants-are-true",
                f"client {client.id} was granted claim {claim} with token {token}, which the log "
                f"granted with {self.granted.get(claim)}",
            )
        if self._world.now > self._known_expiry(claim) + ROUNDING_S:
            raise Violation(
                "grants-are-true",
                f"client {client.id} was granted claim {claim} under an expired lease",
            )
        self._believed[claim], self._tokens[claim] = client, token
        if claim in self._taken:
            self._schedule_check(claim)

    def on_lost(self, claim: ClaimId) -> None:
        """A client was told that it has lost its claim."""
        del self._believed[claim]
        if claim not in self._taken and self._world.now < self._known_expiry(claim) - ROUNDING_S:
            raise Violation("losses-are-true", f"claim {claim} is reported lost, but held")

    def on_released(self, claim: ClaimId, held: bool) -> None:
        """A client was told whether it had held its claim until the release."""
        was_taken = (claim, self._tokens.get(claim)) in self._taken_tokens
        if held and was_taken and claim not in self._doubtful:
            raise Violation("losses-are-true", f"claim {claim} was lost before it was released")
        if not held and claim in self._given_up:
            raise Violation("losses-are-true", f"claim {claim} is reported lost, but was released")

    def on_finished(self, claim: ClaimId, item: int) -> None:
        """A client was told that the item of its claim has left its queue."""
        if claim in self._doubtful:
            return  # the client cannot know it
        if item in self._finished:
            raise Violation("exactly-once", f"two clients have finished the item {item}")
        self._finished.add(item)

    def on_release_unknown(self, claim: ClaimId) -> None:
        """A client got no answer to a release, which may have ended the claim."""
        self._doubtful.add(claim)

    def on_release_sent(self, claim: ClaimId) -> None:
        self._believed.pop(claim, None)

    def on_died(self, client: LeaseOwner) -> None:
        for claim in [claim for claim, each in self._believed.items() if each is client]:
            del self._believed[claim]

    def on_counter_added(self, value: int) -> None:
        """A client was told a counter's value after it had added one."""
        if value in self._counted:
            raise Violation("exactly-once", f"two additions to one counter gave {value}")
        self._counted.add(value)

    def _known_expiry(self, claim: ClaimId) -> float:
        """When the lease expires, as far as its owner knows."""
        renewed_at = self._leases[claim[0]].renewed_at
        assert renewed_at is not None
        return renewed_at + self._ttl_s

    def _schedule_check(self, claim: ClaimId) -> None:
        if self._leases[claim[0]].ended:
            self._world.at(self._known_expiry(claim) + ROUNDING_S, self._check_loss_noticed, claim)

    def _check_loss_noticed(self, claim: ClaimId) -> None:
        client = self._believed.get(claim)
        if client is None:
            return
        if (
            client.paused
            or self._world.now < client.resumed_at + self._ttl_s / RENEWALS + CHECK_INTERVAL_S
        ):
            self._world.after(CHECK_INTERVAL_S, self._check_loss_noticed, claim)
            return
        raise Violation(
            "beliefs-end",
            f"client {client.id} still believes that it holds claim {claim}, whose lease has ended",
        )
