"""Mutants of leases, claims and watches, and the scenarios in which they have an effect."""

from msgspec.structs import replace

from raycons.features.kv.watch_feed import WatchFeed
from raycons.lab.simulation.lock_scenario import LockScenario
from raycons.lab.simulation.scenario import Scenario
from raycons.runtime.client.claims.claim_session import ClaimSession
from raycons.runtime.client.claims.leases import LeaseKeeper as ClientLeases
from raycons.runtime.member.serving.pending_polls import PendingPolls
from raycons.runtime.member.serving.service import ClientService
from raycons.runtime.state_machines.kv.claim_operations import ClaimOperations
from raycons.runtime.state_machines.kv.claims import ClaimTable
from raycons.runtime.state_machines.kv.coordination import ExpireDue, RevokeLease
from raycons.runtime.state_machines.kv.leases import LeaseTable
from raycons.runtime.state_machines.kv.mvcc import changes
from raycons.runtime.state_machines.kv.queues.idempotency_keys import IdempotencyKeys
from raycons.runtime.state_machines.kv.queues.producers import ProducerOperations
from raycons.runtime.state_machines.kv.queues.ready_items import ReadyItems
from raycons.runtime.state_machines.kv.queues.schedules import ScheduleTable
from raycons.runtime.state_machines.kv.queues.table import QueueTable
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant

LOCKS = LockScenario(
    clients=3,
    hands=2,
    locks=1,
    ttl_s=2.0,
    hold_s=0.3,
    recent_bytes=2000,
    keep_revisions=50,
    rates={"client-crash": 0.5, "client-pause": 0.5},
)

# --- leases ---------------------------------------------------------------------------------------


def contended_locks(drawn: Scenario) -> Scenario:
    """Clients that want the same few locks, crash, pause and are disconnected."""
    return replace(
        drawn,
        voters=3,
        learners=0,
        clients=1,
        concurrency=1,
        think_s=0.1,
        rates={"crash": 0.3, "partition": 0.4, "reset": 2.0, "tear": 0.3, "transfer": 0.3},
        sharing=LOCKS,
    )


def shared_queue(drawn: Scenario) -> Scenario:
    """Clients that also share a queue."""
    return replace(contended_locks(drawn), sharing=replace(LOCKS, queues=True))


def locks_with_delays(drawn: Scenario) -> Scenario:
    """The same, with short leases, slow commits and slow answers."""
    return replace(
        contended_locks(drawn),
        sharing=replace(LOCKS, ttl_s=0.6),
        rates={"clog": 2.0, "slow-disk": 1.0, "stalled-disk": 1.0, "partition": 0.3},
    )


def locks_with_lagging_states(drawn: Scenario) -> Scenario:
    """The same, with leaders that change often and apply entries late."""
    return replace(
        contended_locks(drawn),
        rates={"transfer": 2.0, "tear": 0.5, "reset": 1.0},
        bends={"late-apply": 0.3},
    )


def slow_watches(drawn: Scenario) -> Scenario:
    """Watches that fall behind many writes, stop and resume."""
    return replace(contended_locks(drawn), clients=2, concurrency=3, think_s=0.02)


def watches_with_lagging_states(drawn: Scenario) -> Scenario:
    """The same, with new leaders whose state is older than what the last one reported."""
    return replace(
        slow_watches(drawn),
        sharing=replace(LOCKS, hold_s=0.005),
        rates={"transfer": 3.0, "tear": 0.5, "reset": 1.0},
        bends={"late-apply": 0.8},
    )


@mutant("etcd 15247: a paused leader revokes leases", locks_with_delays)
def expiry_by_the_leaders_clock(patch: Patch) -> None:
    """The leader decides which leases expired, and its entry ends them even after a renewal."""

    def due(leases: LeaseTable, time_us: int) -> RevokeLease | ExpireDue | None:
        over = [id for id, lease in leases._leases.items() if lease.ends_us < time_us]
        if over:
            return RevokeLease(over[0])
        return ExpireDue() if time_us > leases.next_expiry_us(time_us) else None

    patch.attribute(LeaseTable, "due", due)


@mutant("an ended lease never comes back", contended_locks)
def presence_back_under_its_old_id(patch: Patch) -> None:
    """A keep-alive for an ended lease creates the lease again."""
    patch.edit(
        LeaseTable.renew,
        "self._leases.get(id)",
        "self._leases.get(id) or self._leases.setdefault(id, StoredLease(2_000_000, 0, 0, b'', "
        "()))",
    )


@mutant("a keep-alive proves that the owner is alive", contended_locks)
def death_though_the_owner_spoke(patch: Patch) -> None:
    """A leader ends a lease with the connection, though the owner has renewed it since."""
    patch.edit(LeaseTable.revoke, "asked.renewals != lease.renewals", "False")


@mutant("a dropped connection does not prove that the owner is dead", contended_locks)
def death_though_the_owner_came_back(patch: Patch) -> None:
    """An owner that connects again within its grace period still counts as dead."""
    patch.attribute(PendingPolls, "note_alive", lambda watches, read: None)


@mutant("a client that holds the GIL is not dead", contended_locks)
def busy_owner_counts_as_dead(patch: Patch) -> None:
    """The lease of a client that stalls for a long time expires, though it is connected."""
    patch.attribute(LeaseTable, "keep_alive_command", lambda leases, time_us, reaches: None)


@mutant("a lease starts when its renewal is sent", locks_with_delays)
def lease_counted_from_the_answer(patch: Patch) -> None:
    """A client's lease starts when the renewal is answered, not when it was sent."""
    patch.edit(ClientLeases._renew, "lease.renewed(now)", "lease.renewed(self._ports.now())")


@mutant("etcd 10811: a lock held by two clients", contended_locks)
def lease_held_until_the_cluster_says_otherwise(patch: Patch) -> None:
    """A disconnected client relies on its lease until the cluster reports that it has ended."""
    patch.edit(ClientLeases.has_run_out, "now < lease.expires_at", "True")


# --- claims ---------------------------------------------------------------------------------------


@mutant("etcd 16221: a lock for a session that expired", contended_locks)
def grant_to_an_ended_lease(patch: Patch) -> None:
    """The waiting claims of an ended lease stay in their queues, and are granted later."""
    patch.edit(
        LeaseTable._end,
        "self._claimed.get(id, ()))]",
        "self._claimed.get(id, ())) if self.claims.get((id, number)).token]",
    )
    patch.edit(
        ClaimOperations.list_claims,
        "self._leases[lease].owner",
        "getattr(self._leases._leases.get(lease), 'owner', b'')",
    )


@mutant("a release must name the claim, not only the lock", contended_locks)
def release_by_name(patch: Patch) -> None:
    """A release frees the lock even if another client holds it by now."""
    patch.edit(
        ClaimOperations.release,
        "self._end([id]",
        "self._end([next(iter(self._claims._names[self._claims.get(id).name].granted), id)]",
    )


@mutant("kazoo 732: a contender that gave up blocks everybody", contended_locks)
def lost_cancellation(patch: Patch) -> None:
    """A client that stops waiting does not tell the cluster, so its claim stays in the queue."""
    patch.edit(
        ClaimSession.release_all,
        "or lease_claims.lease.ended",
        "or lease_claims.lease.ended or not held",
    )


@mutant("finished work is not lost with the network", contended_locks)
def release_reported_as_a_loss(patch: Patch) -> None:
    """A client whose release is answered after its lease has ended reports the claim as lost."""
    patch.edit(ClaimSession._release, "then(True)", "then(not lease_claims.lease.ended)")


@mutant("a message may arrive twice, and late", contended_locks)
def claim_after_its_release(patch: Patch) -> None:
    """A delayed copy of a released claim makes the claim again, without an owner."""
    patch.edit(ClaimOperations.claim, "self._is_released(asked)", "False")


@mutant("first come, first served", contended_locks)
def readers_pass_a_writer(patch: Patch) -> None:
    """A claim that fits is granted at once, though others were waiting before."""
    patch.edit(
        ClaimTable._grant,
        "id, held = next(iter(name.waiting.items()))",
        "id, held = min(name.waiting.items(), key=lambda item: item[1].units)",
    )


@mutant("the order of a queue survives a restart", contended_locks)
def queue_reordered_in_a_restart(patch: Patch) -> None:
    """A replica that opens its store sorts the waiting claims by their ids."""
    patch.edit(ClaimTable.load, "item[1].position", "item[0]")


@mutant("the write itself must check that the lock is still held", contended_locks)
def write_of_a_former_holder(patch: Patch) -> None:
    """A write that depends on a lock is executed after the lock was lost."""
    patch.attribute(ClaimOperations, "validate_held", lambda claiming, ids: None)


# --- queues ---------------------------------------------------------------------------------------


@mutant("an item of a queue belongs to a lease", shared_queue)
def item_lost_with_its_worker(patch: Patch) -> None:
    """An item leaves its queue when the program that took it dies."""
    patch.edit(ClaimTable.end, "touched: dict", "results = results or {}; touched: dict")


@mutant("one worker holds an item at a time, even after a restart", shared_queue)
def taken_item_forgotten_in_a_restart(patch: Patch) -> None:
    """A replica that opens its store considers all items free."""
    patch.edit(ClaimTable.load, "if held.item:", "if False:")


@mutant("a requeued item keeps its position", shared_queue)
def newest_item_first(patch: Patch) -> None:
    """A requeued item goes to the end of its queue."""
    patch.edit(ReadyItems.add, "if ranks and rank < ranks[-1]:", "if False:")


@mutant("a key is remembered longer than a repeated put can take", shared_queue)
def key_forgotten_with_its_item(patch: Patch) -> None:
    """A queue forgets a key as soon as its item has left, so a repeated put adds another."""
    patch.edit(
        IdempotencyKeys.add, "if known is not None:", "if known and known[:8] == _encode_time(0):"
    )


@mutant("a delay ends in replicated time", shared_queue)
def delay_ended_early(patch: Patch) -> None:
    """The entry that ends one delay also ends those that are nearly over."""
    patch.edit(QueueTable.fire_timers, "timers, time_us)", "timers, time_us + 200_000)")


@mutant("a requeued item keeps its position within its priority", shared_queue)
def priority_lost_in_a_return(patch: Patch) -> None:
    """A requeued item loses its priority."""
    patch.edit(QueueTable.requeue, "item.error = error", "item.error, item.priority = error, 0")


@mutant("a death is blamed on an item only if it ran alone", shared_queue)
def neighbour_charged_for_a_death(patch: Patch) -> None:
    """The end of a lease costs each of its items an attempt."""
    patch.edit(ClaimTable.end, "is_excused(held, error)", "is_excused(held, error) and not lapse")


@mutant("a paused queue grants no item", shared_queue)
def item_granted_in_a_pause(patch: Patch) -> None:
    """A paused queue still gives its items to workers."""
    patch.edit(QueueTable._first_free, "if queue.sizes.paused:", "if False:")


@mutant("the entry that frees an item also grants it", shared_queue)
def waiter_forgotten_after_a_pause(patch: Patch) -> None:
    """Workers that waited during a pause get no item when it ends."""
    patch.edit(
        ProducerOperations.set_paused, "self._claims.grant_new_items(asked.name, time_us)", "pass"
    )


@mutant("a tick is named by its time", shared_queue)
def tick_of_a_second_proposer(patch: Patch) -> None:
    """The last tick of a schedule is enqueued again if another proposer also computed it."""
    patch.edit(ScheduleTable.tick, "tick_us > schedule.last_us", "tick_us >= schedule.last_us")


# --- watches --------------------------------------------------------------------------------------


@mutant("etcd 15220: a progress notice before the changes", slow_watches)
def notice_overtakes_a_change(patch: Patch) -> None:
    """A watch skips changes because it considers their revision already reported."""
    patch.edit(WatchFeed.add_reply, "if not self._changes:", "if True:")


@mutant("all changes of a transaction are reported together", slow_watches)
def transaction_parted(patch: Patch) -> None:
    """A watch that stops within a transaction misses the rest of it."""
    patch.edit(WatchFeed.take, "if last:", "if True:")


@mutant("etcd 18089, 19179: deletions lost in a compaction", contended_locks)
def deletion_swallowed_by_compaction(patch: Patch) -> None:
    """A watch resumes below the compacted revision, without a notice of the missing changes."""
    patch.edit(changes.validate_changes, "asked.after < compacted", "False")


@mutant("a member's state may be older than what a client saw", watches_with_lagging_states)
def watch_back_in_time(patch: Patch) -> None:
    """A member answers a watch that has already seen newer revisions."""
    patch.edit(changes.validate_changes, "asked.after > revision", "False")
    _answer_without_confirmation(patch, only_watches=True)


@mutant("a new leader may still have to apply entries", locks_with_lagging_states)
def question_answered_by_an_old_state(patch: Patch) -> None:
    """A new leader reports a claim as ended that it does not know yet."""
    _answer_without_confirmation(patch)


def _answer_without_confirmation(patch: Patch, *, only_watches: bool = False) -> None:
    """Answer waiting requests without the confirmation that reads need."""
    confirmed = "self._replica.read(self._requests.add_read(client, message), now)\n        "
    early = "message.payload[2] == 18" if only_watches else "True"  # the tag of `Changes`
    patch.edit(
        ClientService._read,
        confirmed,
        f"if {early}:\n"
        "                self.watches.add(client, message, now)\n"
        "            else:\n"
        f"                {confirmed}",
    )
