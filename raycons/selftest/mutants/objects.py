"""Mutants of a user's replicated object."""

from msgspec.structs import replace

from raycons.config import MemberSettings
from raycons.lab.simulation.processes.read_levels import ReadLevelShares
from raycons.lab.simulation.scenario import Scenario
from raycons.runtime.member.process.object_upkeep import ObjectUpkeep
from raycons.runtime.objects.code.member_code import MemberCode
from raycons.runtime.objects.determinism.sources import Sources
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.process.deaths import DeathRecord
from raycons.runtime.objects.process.skips import Skips
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.objects.running.queries import Queries
from raycons.runtime.objects.running.timers import Timers
from raycons.runtime.objects.running.waiters import Waiters
from raycons.runtime.objects.versions import upgrades
from raycons.runtime.state_machines.journal import Journal, JournalingMachine
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


def session_queries(drawn: Scenario) -> Scenario:
    """Clients query followers, some of which are behind or have just restarted."""
    levels = ReadLevelShares(session_share=0.8, limited_share=0.0, max_lag_s=0.0)
    return replace(drawn, levels=levels, rates=drawn.rates | {"clog": 0.8, "crash-all": 1.0})


def deadly_calls(drawn: Scenario) -> Scenario:
    """All replicas are up, so that a call can be dropped. New members get the whole log."""
    member = replace(drawn.member, log_limit_bytes=MemberSettings().log_limit_bytes)
    return replace(drawn, member=member, rates={"membership": 1.0})


# --- snapshots ------------------------------------------------------------------------------------


@mutant("a snapshot and the calls after it describe one index")
def calls_dropped_with_the_snapshot(patch: Patch) -> None:
    """Storing a snapshot also drops the calls that came while it was being made."""
    patch.edit(Journal._replace_snapshot, "bisect_right(self._ids, id)", "len(self._ids)")


@mutant("a snapshot and the calls after it describe one index")
def calls_replayed_over_the_snapshot(patch: Patch) -> None:
    """The calls that a snapshot includes stay in the journal, and are replayed."""
    patch.edit(Journal._replace_snapshot, "bisect_right(self._ids, id)", "0")
    patch.edit(Journal.load, "[self._obsolete :]", "")


@mutant("a snapshot and the calls after it describe one index")
def calls_while_the_object_is_pickled(patch: Patch) -> None:
    """Calls in the entry of a checkpoint run before the member's thread has read the object."""
    patch.edit(ObjectMachine._run, "self._host.wait(", "bool(")


@mutant("half of a snapshot never counts")
def half_a_snapshot_counts(patch: Patch) -> None:
    """A restore includes the pieces of a snapshot that was only partly written."""
    patch.edit(Journal.load, " if key[1:-8] == head", "")


@mutant("restoring replaces the state")
def object_kept_after_a_transfer(patch: Patch) -> None:
    """A member that installs the leader's state keeps its own copy of the object."""
    patch.edit(
        ObjectMachine.load,
        "self.lifecycle.load()",
        "self._journal.load() if self.instance else self.lifecycle.load()",
    )


@mutant("a call can change a class attribute like a field")
def class_attributes_not_restored(patch: Patch) -> None:
    """A restored copy has the class attributes of the installed code."""
    patch.edit(Instance.adopt, "contents.changed.items()", "()")


@mutant("a member that is restoring has no state to read", session_queries)
def query_during_the_restore(patch: Patch) -> None:
    """A member answers queries before it has replayed its journal."""
    patch.edit(Queries._answer_all, " if is_free else ", " if True else ")
    patch.edit(Queries._answer, "self._lifecycle.phase is not READY", "False")


@mutant("a copy is a function of its snapshot and journal")
def query_leaves_a_trace(patch: Patch) -> None:
    """A member keeps the copy that a query has changed."""
    patch.edit(Queries.rebuild, "self._lifecycle.invalidate()", "pass")


@mutant("raycons 0.10.0")
def globals_not_in_the_snapshot(patch: Patch) -> None:
    """A restored copy has the global variables of the installed code."""
    patch.edit(MemberCode.changed_attributes, "if with_variables:", "if False:")


# --- calls ----------------------------------------------------------------------------------------


@mutant("chance is part of the replicated state")
def seed_lost_in_the_snapshot(patch: Patch) -> None:
    """A restored copy draws other random numbers."""
    patch.edit(Instance.image, "context.seed", "0")


@mutant("time is part of the replicated state")
def time_not_in_the_journal(patch: Patch) -> None:
    """Calls that a member replays see another time."""
    patch.edit(
        Journal.append, "_encode(record)", "_encode(msgspec.structs.replace(record, time_us=0))"
    )


@mutant("the date and the seed are part of the replicated state")
def stamp_not_in_the_journal(patch: Patch) -> None:
    """Calls that a member replays see another date, and draw other ids."""
    patch.edit(
        Journal.append, "_encode(record)", '_encode(msgspec.structs.replace(record, stamp=b""))'
    )


@mutant("the date never goes back")
def date_follows_a_slow_clock(patch: Patch) -> None:
    """Calls get the date of a new leader whose clock is behind."""
    patch.edit(Sources.advance, "least_us) - id", "0) - id")


@mutant("a session read includes the client's own writes", session_queries)
def calls_without_a_revision(patch: Patch) -> None:
    """Outcomes lack the store's revision, so a follower answers a session's query too early."""
    patch.edit(JournalingMachine._apply_record, "(record, before)", "(record, 0)")


@mutant("if `__upgrade__` raises, the old object stays whole")
def failed_upgrade_kept(patch: Patch) -> None:
    """The members keep what a failed upgrade has done so far."""
    patch.edit(upgrades.upgrade, "return None, raised(error,", "return new, raised(error,")


# --- dropped calls --------------------------------------------------------------------------------


@mutant("raycons 0.9.0", deadly_calls)
def only_the_last_deadly_call_remembered(patch: Patch) -> None:
    """After its death in a second call, a member runs the first one again, which was dropped."""
    patch.edit(DeathRecord._load, "return found", "return found[-1:]")


@mutant("raycons 0.9.0", deadly_calls)
def new_member_runs_a_dropped_call(patch: Patch) -> None:
    """A new member applies the log without looking ahead for a `Skip`."""
    patch.edit(ObjectUpkeep.__init__, "host.is_joining = True", "pass")


@mutant("everyone who replays a call must know of its skip first", deadly_calls)
def backup_lacks_the_skip(patch: Patch) -> None:
    """Between a dropped call and its `Skip`, the journal does not say that it was dropped."""
    patch.edit(Skips.recorded_in, "dropped=dropped", "dropped=()")


@mutant("everyone who replays a call must know of its skip first", deadly_calls)
def clean_stop_forgets_the_skip(patch: Patch) -> None:
    """After a clean stop, a member runs a suspected call before it has looked ahead."""
    patch.edit(DeathRecord.stops, " or each.call.is_forgiven", "")


# --- waiting and timers ---------------------------------------------------------------------------


@mutant("the check and the method are one atomic step")
def condition_not_checked_again(patch: Patch) -> None:
    """A call runs although its condition is false by the time it is applied."""
    patch.edit(Instance._run, "name in self._conditions and", "False and")


@mutant("a change can come between the check and the wait")
def waiter_not_checked_on_arrival(patch: Patch) -> None:
    """A member checks a new waiter's condition only after the next change."""
    patch.edit(Waiters.add, "group.unchecked.append(ticket)", "pass")


@mutant("waking one waiter must not strand the others")
def woken_caller_awaited_forever(patch: Patch) -> None:
    """A member wakes nobody else until the woken caller has made its attempt."""
    patch.edit(Waiters._patience_s.fget, "max(PATIENCE_S, 3 * self._attempt_s)", "1e6")  # type: ignore[attr-defined]


@mutant("a timer can make a condition true")
def timers_wake_nobody(patch: Patch) -> None:
    """A member checks conditions after calls, but not after timers."""
    patch.edit(ObjectMachine._run, "self._waiters.note_change()", "pass")


@mutant("an entry for a timer that was replaced meanwhile does nothing")
def timer_runs_early(patch: Patch) -> None:
    """An entry runs the first timer, even if that is not due."""
    patch.edit(Timers.take_due, " or self._order[0][0] > time_us", "")


@mutant("a timer replaces one with the same method and arguments")
def replaced_timer_still_runs(patch: Patch) -> None:
    """Setting a timer again leaves the old one in the queue."""
    patch.edit(Timers.set, "self._remove(key)", "pass")


@mutant("timers are part of the state")
def timers_lost_in_the_snapshot(patch: Patch) -> None:
    """A restored or upgraded copy has no timers."""
    patch.edit(Instance.adopt, "contents.timers", "()")
