"""Mutants of the archive."""

from msgspec.structs import replace

from raycons.features.archive.core import chain, claims, reader, takeover, writer
from raycons.features.archive.core.writer import Writer
from raycons.lab.simulation.scenario import Scenario
from raycons.runtime.member.replay import Replay
from raycons.runtime.member.serving.archiving import Archiving
from raycons.runtime.state_machines import restored
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


def cloned_volumes(drawn: Scenario) -> Scenario:
    """Clusters start on fresh copies of the owner's volumes while the owner still writes."""
    rates = {"volume-copied": 4.0, "volume-restored": 0.5, "impatience": 1.0, "log-compacted": 0.4}
    return replace(drawn, rates=rates | {"archiver-pause": 0.3, "everything-lost": 0.1})


def interrupted_starts(drawn: Scenario) -> Scenario:
    """Starts from the archive are often interrupted, and the next disks do not last either."""
    return replace(drawn, rates={"ray-crash": 0.6, "everything-lost": 0.5, "impatience": 1.0})


def paused_owners(drawn: Scenario) -> Scenario:
    """Owners pause between two requests, and others claim the archive meanwhile."""
    rates = {"archiver-pause": 0.5, "lost-answers": 0.5, "impatience": 1.0, "everything-lost": 0.1}
    return replace(drawn, rates=rates)


def flapping_mounts(drawn: Scenario) -> Scenario:
    """Owners are superseded while they write, and folders come and go."""
    rates = {"unmounted": 1.0, "archiver-pause": 0.1, "impatience": 1.0, "everything-lost": 0.1}
    return replace(drawn, rates=rates)


# --- claims ---------------------------------------------------------------------------------------


@mutant("claim, then list")
def listed_before_the_claim(patch: Patch) -> None:
    """A new run restores the objects that it listed before its claim."""
    listing = (
        "owner = (await read_claims(bucket)).living\n    "
        "hosts.early = owner and await find_chain(bucket, owner)\n    "
    )
    patch.edit(takeover.start_run, "claim = await _acquire(", f"{listing}claim = await _acquire(")
    patch.edit(takeover._begin, "await find_chain(bucket, claim)", "hosts.early")


@mutant("write, then check")
def no_check_after_a_segment(patch: Patch) -> None:
    """A segment counts as archived once it is written."""
    patch.edit(Writer._write_segment, "await self._check()", "pass")


@mutant("write, then check", paused_owners)
def check_before_the_segment(patch: Patch) -> None:
    """A run looks for a successor first, and then writes its segment."""
    put, check = "await self._put(name, content)", "await self._check()"
    patch.edit(Writer._write_segment, f"{put}\n    {check}", f"{check}\n    {put}")


@mutant("fencing depends on nothing that is deleted")
def old_claims_deleted(patch: Patch) -> None:
    """A new run deletes the claim before its own, and no check notices the gap."""
    claimed = "hosts.claimed(claim)"
    deletion = "await bucket.delete([format.claim_name(claim.run - 1)])"
    patch.edit(takeover.start_run, claimed, f"{claimed}\n    {deletion}")
    patch.edit(claims.check_claim, "if own is None:", "if own is None:\n        return")


@mutant("a claim names its owner")
def claim_of_a_rival_taken_for_own(patch: Patch) -> None:
    """A claim that exists counts as the run's own, because an answer may have been lost."""
    patch.edit(claims.write_claim, "await bucket.get(name) != content", "False")
    patch.edit(claims.check_claim, "own != format.encode_json(claim)", "False")


@mutant("another cluster is refused before it claims")
def archive_of_another_cluster_claimed(patch: Patch) -> None:
    """A cluster with a different name takes over the archive."""
    patch.edit(takeover._refuse_address, "owner.cluster != name", "False")


@mutant("an unreadable archive is not an empty one", flapping_mounts)
def check_without_the_own_claim(patch: Patch) -> None:
    """A folder that is not mounted shows no successor."""
    patch.edit(claims.check_claim, "if own is None:", "if own is None:\n        return")


@mutant("an unreadable archive is not an empty one")
def lost_snapshot_starts_an_empty_cluster(patch: Patch) -> None:
    """Claims without their snapshot count as an archive that never had data."""
    patch.edit(chain.newest_chain, "if run < begun:", "if False:")


# --- objects --------------------------------------------------------------------------------------


@mutant("old objects are deleted only after a snapshot that covers them is archived")
def segments_after_the_snapshot_deleted(patch: Patch) -> None:
    """A snapshot replaces all segments of its run, even those written in the meantime."""
    patch.edit(chain._is_covered, "each.last < index", 'each.kind == "log" or each.last < index')


@mutant(
    "old objects are deleted only after a snapshot that covers them is archived", cloned_volumes
)
def deletion_without_the_check(patch: Patch) -> None:
    """A superseded run deletes what its last snapshot covers, and its successor needs."""
    patch.edit(Writer._keep_small, "await self._check()", "pass")


@mutant("the archive stays within three times the state")
def log_never_replaced(patch: Patch) -> None:
    """No snapshot replaces the objects of earlier runs."""
    patch.attribute(writer, "obsolete", lambda objects, run, index: [])


@mutant("a log cannot be replayed on top of a backup")
def sessions_dropped_before_the_replay(patch: Patch) -> None:
    """The snapshot loses its sessions first, as a backup does, and then gets the entries."""
    patch.edit(
        Replay.apply,
        "answer = self.machine.apply(",
        "self._is_loaded or self.machine._sessions.clear(); answer = self.machine.apply(",
    )


@mutant("two archivers of one run write the same entries")
def overlapping_segments_refused(patch: Patch) -> None:
    """A reader expects each segment to begin where the last one ended."""
    patch.edit(reader._follow, "if entry.index > last.last.index", "")


# --- disks ----------------------------------------------------------------------------------------


@mutant("a volume's snapshot looks complete")
def whole_disks_trusted(patch: Patch) -> None:
    """Disks of the archive's run are used even if their log ends before the archive does."""
    patch.edit(takeover._includes, "continues(tail, last)", "True")
    patch.edit(Writer._next_entries, "not continues(tail, last)", "False")


@mutant("disks belong to a run")
def disks_of_an_earlier_run_used(patch: Patch) -> None:
    """Disks are used if their log is long enough, whichever run they belong to."""
    patch.edit(takeover._includes, "disks.link.run < chain.newest.run", "False")
    patch.edit(writer.continues, "(term, time_us) == (last.term, last.time_us)", "True")


@mutant(
    "a run that came from the archive serves only after its own snapshot is archived",
    interrupted_starts,
)
def resumed_without_a_snapshot(patch: Patch) -> None:
    """The disks of an interrupted start from the archive serve before a snapshot shows them."""
    patch.edit(takeover._begin, "chain if tail.compacted <= last.index else None", "chain")


@mutant("a client may have seen the lost tail")
def indexes_not_skipped(patch: Patch) -> None:
    """A run continues at the archive's last index, so ids of the lost tail are reused."""
    patch.edit(Replay.continued, " + SKIPPED_INDEXES", "")


@mutant("a client may have seen the lost tail")
def revisions_not_skipped(patch: Patch) -> None:
    """A run continues at the archive's last revision, so tokens of the lost tail are reused."""
    patch.edit(restored.first_revision, " + SKIPPED_REVISIONS", "")


# --- members --------------------------------------------------------------------------------------


@mutant("`sync` names an index")
def sync_answered_by_any_report(patch: Patch) -> None:
    """`sync` returns once the run has archived anything."""
    patch.edit(Archiving._answer_waiting, "index <= self._archived", "self._archived")


@mutant("refuse writes after a bounded lag")
def lag_without_a_bound(patch: Patch) -> None:
    """A cluster that is cut off from its archive keeps writing."""
    patch.edit(Archiving._refusal, "lag_s <= self.link.max_lag_s", "True")


@mutant("a clean shutdown loses nothing")
def end_without_the_last_entries(patch: Patch) -> None:
    """A cluster stops without waiting for its last segment."""
    patch.edit(Writer.flush, "self.archived.index < proposed", "False")
