"""Finds the members that serve, but could not take over if another one failed.

The evidence is a few seconds old, and does not depend on who leads. So neither an election nor a
brief lag changes the result.
"""

import math
from collections.abc import Mapping
from statistics import median_high

from raycons.config import MIB
from raycons.consensus.configuration import Configuration
from raycons.runtime.cluster.reports import Status, Statuses, has_state
from raycons.runtime.transport.contract import PeerId

CUT_OFF, CATCHING_UP, NO_ROOM = "cut off", "catching up", "no room"


def retire_rejected(configuration: Configuration, statuses: Statuses) -> dict[PeerId, Status]:
    """The same statuses, but a member counts as retired if a quorum rejects its store.

    One peer's rejection proves nothing, because that peer may be the old copy.
    """
    serving = {id: said for id, said in statuses.items() if said["state"] == "serving"}
    judged = dict(statuses)
    for id, said in serving.items():
        reasons = rejections(id, serving)
        if len(reasons) > 1 and configuration.voters and configuration.quorums.chooses({*reasons}):
            judged[id] = {**said, "state": "retired", "role": "", "reason": _rejected_by(reasons)}
    return judged


def rejections(id: PeerId, serving: Statuses) -> dict[PeerId, str]:
    """The members that reject the present opening of this member's store, with their reasons."""
    reasons = {}
    for other, said in sorted(serving.items()):
        opening, reason = said.get("rejects", {}).get(str(id), (0, ""))
        if reason and serving[id]["opening"] == opening:
            reasons[other] = reason
    return reasons


def _rejected_by(reasons: Mapping[PeerId, str]) -> str:
    peers = " and ".join(f"replica {id}" for id in reasons)
    return f"its store is rejected by {peers}: {next(iter(reasons.values()))}"


def find_troubles(
    configuration: Configuration,
    serving: Statuses,
    leader: Status | None,
    brief_s: float,
) -> dict[PeerId, str]:
    """The `ReplicaStatus.trouble` of each serving member that has one."""
    due = max((said.get("earlier_commit", 0) for said in serving.values()), default=0)
    followers = {} if leader is None else leader.get("followers", {})
    waits_s = [said["leaderless_s"] for said in serving.values() if "leaderless_s" in said]
    election_s = median_high(waits_s) if leader is None and waits_s else 0
    troubles = {}
    for id, said in serving.items():
        if id not in configuration.ids:
            continue
        progress = followers.get(str(id), {})
        # A new leader has not waited for anyone yet, but the member has waited for a leader.
        silent_s = max(progress.get("silent_s", 0), said.get("leaderless_s", 0) - election_s)
        if said.get("isolated") or silent_s > brief_s or _in_minority(id, configuration, serving):
            troubles[id] = CUT_OFF
        elif said.get("declines_snapshot"):
            troubles[id] = NO_ROOM
        elif (
            said.get("receives_snapshot")
            or progress.get("mode") == "snapshot"
            or _position(said) < due
        ):
            troubles[id] = CATCHING_UP
    return troubles


def _position(said: Status) -> float:
    """How far a member has followed the log. A proxy leader has none, and is never behind."""
    return float(said.get("applied" if has_state(said) else "commit", math.inf))


def _in_minority(id: PeerId, configuration: Configuration, serving: Statuses) -> bool:
    """Whether broken links leave a member without a quorum, and without most serving voters."""
    voters = configuration.electors & serving.keys()
    reached = voters - {*serving[id].get("cut_off_from", ())}
    if reached == voters or 2 * len(reached) > len(voters):
        return False
    return not (configuration.quorums.prepares(reached) and configuration.quorums.chooses(reached))


def trouble_notes(serving: Statuses, troubles: Mapping[PeerId, str]) -> list[str]:
    """A note for each trouble, rejection and dead task, and each disk too small for a snapshot."""
    notes = []
    for id, said in sorted(serving.items()):
        trouble, missing_bytes = troubles.get(id), said.get("snapshot_missing_bytes", 0)
        advice = (
            f"free {math.ceil(missing_bytes / MIB):,} MiB on the disk of "
            f"{said.get('hostname') or 'its host'}, or enlarge it"
        )
        if reasons := rejections(id, serving):
            notes.append(
                f"replica {id} cannot connect, because {_rejected_by(reasons)}; either side may be "
                "the old copy, so run `raycons status --verify` before you remove a member"
            )
        elif trouble == CUT_OFF:
            notes.append(f"replica {id} is cut off from the other members; check its network")
        elif trouble == CATCHING_UP:
            notes.append(f"replica {id} is catching up")
        elif trouble == NO_ROOM:
            notes.append(f"replica {id} has no room for the snapshot that it needs: {advice}")
        elif missing_bytes:
            notes.append(
                f"replica {id} would have no room for a snapshot if it fell behind: {advice}"
            )
        notes += [
            f"in replica {id}, {failure}; see its log, and restart its process"
            for failure in said.get("dead_tasks", ())
        ]
    return notes


def void_configuration_notes(serving: Statuses) -> list[str]:
    """A note for each proposer or acceptor that has another configuration than a replica.

    Up to 0.7.0, they could adopt a void change of members, which replicas never did.
    """
    replicas = [said for said in serving.values() if said.get("duty") == "replica"]
    return [
        f"{said['duty']} {id} uses a change of members that never took effect, so a partition "
        "could split the cluster; back it up, and restore it as a new cluster"
        for id, said in sorted(serving.items())
        if said.get("duty") in ("proposer", "acceptor")
        and any(_configurations_conflict(said, replica) for replica in replicas)
    ]


def _configurations_conflict(one: Status, other: Status) -> bool:
    """Whether their configurations differ, although both know the slot of the later one."""
    earlier, later = sorted([one["configuration_index"], other["configuration_index"]])
    return bool(earlier < later <= min(one["commit"], other["commit"]))
