"""What `raycons status --verify` has found, and what the operator should do about it."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

import msgspec

from raycons.config import WITH_A_LOG
from raycons.consensus.configuration import Configuration
from raycons.runtime.cluster.objects import ObjectStatus
from raycons.runtime.cluster.status import ClusterStatus, tolerated_in

ALONE = "there is no other state to compare it with"
# The result for the store of a member in these states. It can never serve again.
STORE_BY_STATE: dict[str, Literal["retired", "lost"]] = {"retired": "retired", "vacant": "lost"}


class MemberIntegrity(msgspec.Struct, kw_only=True):
    """The result for one member."""

    id: int
    duty: str = "all"
    hostname: str = ""
    pid: int = 0
    folder: str = ""  # of its store, if it was read
    store: Literal["intact", "damaged", "retired", "lost", "in memory", "not read"] = "not read"
    comparison: Literal["agrees", "disagrees", "not compared"] = "not compared"
    digest: str = ""  # of its state at the report's index
    reason: str = ""  # the damage, or why it was not read or not compared


class IntegrityReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result for a cluster."""

    ok: bool  # False if any of the next three is not empty
    damaged: tuple[int, ...]  # including retired and lost stores
    disagreement: tuple[tuple[int, ...], ...]  # the members, in groups with the same state
    unfinished: tuple[int, ...]  # the members that have failed, or whose check had no result
    index: int | None  # at which the states were compared; None: they were not
    members: tuple[MemberIntegrity, ...]
    advice: tuple[str, ...]
    divergence: str = ""  # in what the copies of a user's object differ; `ok` is then False, too


def conclude(
    status: ClusterStatus,
    configuration: Configuration,
    members: Sequence[MemberIntegrity],
    index: int | None,
    diverged: Sequence[int],
    unfinished: Iterable[int],
    rejected_by: Mapping[int, Iterable[int]],
) -> IntegrityReport:
    """Compare the digests of `members`, and set their `comparison`.

    The `diverged` members are up to date, but lack entries that the others have applied.
    `rejected_by` has, for each member, the peers that take its store for an old copy.
    """
    by_digest: dict[str, list[int]] = {}
    for member in members:
        if member.digest:
            by_digest.setdefault(member.digest, []).append(member.id)
    groups = sorted(tuple(group) for group in (*by_digest.values(), diverged) if group)
    compared = {id for group in groups for id in group}
    for member in members:
        if member.id in compared and len(compared) == 1:
            member.reason = ALONE
        elif member.id in compared:
            member.comparison = "agrees" if len(groups) == 1 else "disagrees"
    disagreement = tuple(groups) if len(groups) > 1 else ()
    unusable = [each.id for each in members if each.store in STORE_BY_STATE.values()]
    damaged = tuple(each.id for each in members if each.store == "damaged" or each.id in unusable)
    # A member that rejects the others falls behind them, and may alone have what they have lost.
    settled = {each.id for each in members if each.comparison != "not compared"}
    doubted = {id: {*peers} - settled for id, peers in rejected_by.items()}
    doubting = {peer for peers in doubted.values() for peer in peers}
    unfinished = sorted(unfinished)
    # A replacement would copy one side of a disagreement, so that must be settled first.
    if disagreement:
        advice = _disagreement_advice(status.name, disagreement)
    elif doubting:
        advice = _rejection_advice(status, doubting, [id for id in doubted if doubted[id]])
    else:
        advice = _damage_advice(status, configuration, members)
    if unusable and status.tolerates < 0:
        advice.append(
            f"Without a quorum, the supervisor cannot replace {_replicas(unusable)}. Read the "
            "notes of the status above before you stop the cluster or delete any store."
        )
    elif unusable:
        advice.append(
            f"The supervisor replaces {_replicas(unusable)}. Read the reason above before you "
            "delete a retired store: it may hold the only copy of some writes."
        )
    if unfinished:
        advice.append(
            f"The check of {_replicas(unfinished)} did not finish. Fix the cause that is given "
            "above, and run it again."
        )
    return IntegrityReport(
        ok=not (damaged or disagreement or unfinished or doubting),
        damaged=damaged,
        disagreement=disagreement,
        unfinished=tuple(sorted({*unfinished, *doubting})),
        index=index if len(compared) > 1 else None,
        members=tuple(members),
        advice=tuple(advice),
    )


def with_copies(
    report: IntegrityReport, copies: Mapping[int, ObjectStatus | None]
) -> IntegrityReport:
    """The report, with the comparison of a user's object; None: a member has not taken part."""
    compared = [each for each in copies.values() if each is not None]
    missing = [id for id, each in copies.items() if each is None]
    divergence = max((each.divergence for each in compared), key=len, default="")
    problem = max((each.snapshot_problem for each in compared), key=len, default="")
    ok = report.ok and not (divergence or missing or problem)
    advice = [*report.advice]
    for member in report.members:
        if divergence and member.id in copies:
            member.comparison = "disagrees"
    if divergence:
        advice.append(f"Found a divergence: {divergence}.")
    if problem:
        advice.append(f"The fields of the object were not compared: {problem}.")
    if missing:
        advice.append(f"The object was not compared on {_replicas(missing)}; see the status.")
    if partly := sorted({name for each in compared for name in each.not_compared}):
        advice += ["Found no damage and no disagreement."] * (not advice)
        advice.append(f"These fields were not compared, or only in part: {', '.join(partly)}.")
    unfinished = tuple(sorted({*report.unfinished, *missing}))
    return msgspec.structs.replace(
        report, ok=ok, divergence=divergence, unfinished=unfinished, advice=tuple(advice)
    )


def _disagreement_advice(name: str, groups: Sequence[Sequence[int]]) -> list[str]:
    return [
        f"The members disagree: {' against '.join(map(_replicas, groups))}. A read depends on "
        "which of them answers. The majority may be wrong, so don't replace or delete any store.",
        *_restore_advice(name),
    ]


def _rejection_advice(
    status: ClusterStatus, rejecting: Iterable[int], rejected: Iterable[int]
) -> list[str]:
    return [
        f"The members may disagree: {_replicas(sorted(rejecting))} against "
        f"{_replicas(sorted(rejected))}. The first group rejects the stores of the second as old "
        "copies, and could not be compared with it. It may hold the only copy of acknowledged "
        "writes, so don't replace or delete any store.",
        *(_restore_advice(status.name) if status.protocol in WITH_A_LOG else ()),
    ]


def _restore_advice(name: str) -> list[str]:
    return [
        f"Stop the cluster with `raycons down --name {name}`, and save one store of each group "
        "with `raycons backup FILE --from-store FOLDER`.",
        "Restore each file under a new name, and keep the cluster that has the right data. After "
        "a disk was restored from an image, that member's group may lack acknowledged writes.",
    ]


def _damage_advice(
    status: ClusterStatus, configuration: Configuration, members: Sequence[MemberIntegrity]
) -> list[str]:
    """How to replace one damaged member. A member retires if its successor reads the damage."""
    damaged = [each for each in members if each.store == "damaged"]
    if not damaged:
        return []
    passed = [each for each in members if each.store == "intact"]
    sources = [each for each in passed if each.id in status.voters]
    copies_leader = status.protocol in WITH_A_LOG and not configuration.has_separate_roles
    has_quorum = tolerated_in(configuration, frozenset(each.id for each in passed)) >= 0
    found, name = f"Found damage on {_replicas(each.id for each in damaged)}.", status.name
    if not (sources if copies_leader else has_quorum):
        return [
            f"{found} Too few members have passed, so a replacement could cost the quorum.",
            "If members were not read, bring them back or upgrade them, and verify again. "
            f"Otherwise stop the cluster with `raycons down --name {name}`, keep all stores, and "
            "restore it from a backup or its archive.",
        ]
    first = damaged[0]
    steps = [
        f"raycons members add --name {name}",
        f"raycons members remove {first.id} --name {name}",
    ]
    if copies_leader:
        source = min(sources, key=lambda each: (not each.digest, each.id != status.leader))
        steps.insert(0, f"raycons members transfer {source.id} --name {name}")
    if configuration.has_separate_roles:  # its members cannot be added or removed
        steps = [
            f"on {first.hostname}, move {first.folder} out of the cluster's folder",
            f"kill process {first.pid} there, and wait until the supervisor has replaced it",
        ]
    return [
        f"{found} Replace one member at a time, beginning with replica {first.id}:",
        *(f"  {step}" for step in steps),
        "Then check its disk, and verify again.",
    ]


def _replicas(ids: Iterable[int]) -> str:
    """The subject of a sentence.

    >>> _replicas([2]), _replicas([1, 2, 3])
    ('replica 2', 'replicas 1, 2 and 3')
    """
    *others, last = map(str, ids)
    return f"replicas {', '.join(others)} and {last}" if others else f"replica {last}"
