"""Mutants of sessions, and of what clients report and remember."""

from raycons.consensus.raft.leader import Leader
from raycons.runtime.client.requests import outcome
from raycons.runtime.client.requests.fast_path import FastPath
from raycons.runtime.client.requests.routing import Router
from raycons.runtime.member.serving.applier import Applier
from raycons.runtime.state_machines.sessions.records import Session
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("Raft paper, section 8")
def retries_done_again(patch: Patch) -> None:
    """The session table does not find the answer to a retry."""
    patch.attribute(Session, "cached_answer", lambda session, number: None)


@mutant("commands of one session may overtake each other")
def only_the_highest_number_remembered(patch: Patch) -> None:
    """The table keeps only the newest answer, though earlier commands may be retried."""
    patch.edit(
        Session.cache_answer,
        "self.held_bytes += size_bytes",
        "self._held = {number: size_bytes}; self.held_bytes += size_bytes",
    )


@mutant("dissertation, section 6.3: unknown sessions are refused", scenarios.short_sessions)
def unknown_session_registered_by_a_retry(patch: Patch) -> None:
    """A command of an expired session creates the session again."""
    patch.edit(
        SessionTable._admit,
        "return self._encoder.encode(UnknownSession(do.session))",
        "nonce = do.session.to_bytes(16, 'big')\n"
        "        session = Session(self._state, do.session, nonce, 10**6, command.time_us)\n"
        "        self._sessions[do.session] = self._by_nonce[nonce] = session",
    )


@mutant("dissertation, section 6.3: expire by agreed time")
def time_of_the_local_clock(patch: Patch) -> None:
    """Sessions expire by the local clock of the current leader."""
    patch.edit(
        Leader.replicated_time_us,
        "self._elected_at_us + int((now - self.elected_at) * 1e6)",
        "int(now * 1e6)",
    )


@mutant("dissertation, section 6.3: expire by agreed time", scenarios.short_sessions)
def session_expired_by_the_local_clock(patch: Patch) -> None:
    """Each replica expires sessions by its own clock."""
    patch.edit(
        Applier.apply,
        "self._apply_entry(entry)",
        "self._apply_entry(type(entry)(entry.index, entry.term, entry.kind, entry.machine, "
        "entry.version, int(now * 1e6), entry.data))",
    )


@mutant("answers must survive a restart")
def answers_not_loaded(patch: Patch) -> None:
    """A restart loads the sessions, but not their answers."""
    patch.edit(Session._restore, "self.held_bytes += self._held[number]", "del self._held[number]")


@mutant("redisraft 2020: a failure reported as certain took effect")
def unknown_outcome_called_certain(patch: Patch) -> None:
    """The client reports a command as not executed though it may have been."""
    patch.attribute(outcome, "has_no_effect", lambda call: True)


@mutant("a retry repeats the number of the first attempt")
def fast_path_retried_under_a_new_number(patch: Patch) -> None:
    """A command that leaves the client's fast path gets another number."""
    patch.edit(FastPath.close, "self._settings, first.number)", "self._settings)")


@mutant(
    "a search lists the members that answer, not those that exist", scenarios.frequent_discovery
)
def members_missed_by_a_search_forgotten(patch: Patch) -> None:
    """A client forgets a member that was down during a search, and never connects to it again."""
    patch.edit(
        Router.update_addresses,
        "self.addresses = {**self.addresses, **found}",
        "self.addresses = found | {id: self.addresses[id] for id in self.connected if id not in "
        "found}",
    )
