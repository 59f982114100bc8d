"""The status of a cluster as one value, computed from its members' answers."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence, Set
from html import escape
from itertools import combinations
from statistics import median_low
from typing import TYPE_CHECKING, Any

import msgspec

from raycons.config import WITH_A_LOG
from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.paxos.multipaxos.ballots import ballot_text
from raycons.runtime.cluster.objects import ObjectStatus, object_notes
from raycons.runtime.cluster.reports import Status, Statuses
from raycons.runtime.cluster.troubles import (
    CATCHING_UP,
    find_troubles,
    retire_rejected,
    trouble_notes,
    void_configuration_notes,
)
from raycons.runtime.member.monitoring.report import ElectionWon, RoleChange, brief_s
from raycons.runtime.transport.contract import PeerId
from raycons.util.formatting import html_table

if TYPE_CHECKING:
    from raycons.runtime.cluster.member_actors import ClusterSpec

NO_MEMBER = Configuration(peers=(), next_id=1)
NEEDED = (Duty.PROPOSER, Duty.REPLICA)  # besides acceptors; a leader can work without proxies
SLOW_SYNC_S = 0.05  # as in the alarm RayconsSlowDisk
SLOW_SYNC_RATIO = 5  # compared with the other disks


class ReplicaStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The last known state of one replica; depending on `state`, some fields have no value."""

    id: int
    state: str  # a `MemberState`, or unreachable, or gone
    reason: str = ""  # why it does not serve
    # leader | follower | candidate | pre-candidate | learner; with separate roles, also its duty
    role: str = ""
    duty: str = "all"  # with separate roles: proposer | proxy | acceptor | replica
    listed: str = ""  # its role in the configuration: voter | joining | learner | "" (not listed)
    term: int = 0  # in MultiPaxos the ballot as a number
    ballot: str = ""  # its round and its proposer, such as "7 of replica 3" for ballot 7.3
    leader: int = 0
    commit: int = 0
    applied: int = 0
    lag: int = 0  # entries between the leader's commit index and the applied index
    log_entries: int = 0
    log_bytes: int = 0
    snapshot_index: int = 0
    # Size of the last snapshot that it sent or installed completely since its process started; 0:
    # none.
    last_snapshot_bytes: int = 0
    store_bytes: int = 0
    sync_s: float = 0.0  # the usual duration of a sync of its disk; 0.0: there was none yet
    connections: tuple[int, ...] = ()
    version: str = ""
    host: str = ""  # the host id that holds the store
    hostname: str = ""
    node: str = ""  # the current Ray id of the node
    node_address: str = ""  # of that node
    address: str = ""
    pid: int = 0
    niceness: int = 0
    incarnation: int = 0
    opened_in_s: float = 0.0  # from the start of its process until it served its data; 0: new
    resident_bytes: int = 0  # the memory that its process holds
    processor_s: float = 0.0  # the processor time that its process has used
    role_changes: tuple[RoleChange, ...] = ()  # the latest since its process started
    elections: tuple[ElectionWon, ...] = ()  # the latest that this process has won
    isolated: bool = False  # by `cluster.fault`
    # Why it serves, but does not count toward `tolerates`: cut off | catching up | no room
    trouble: str = ""
    state_machine: ObjectStatus | None = None  # its copy of the user's object, if it has one

    def __reduce__(self) -> tuple[Any, ...]:
        # Plain values, of which earlier releases ignore the fields that they lack.
        return msgspec.convert, (msgspec.to_builtins(self), ReplicaStatus)


class ArchiveStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a cluster's archive, as reported by its members."""

    url: str
    run: int  # rises with each start of the cluster
    state: str  # starting | serving | stopping | superseded; clients are served only in the second
    lag_s: float  # the archive has all that was committed longer ago; usually below 2
    max_lag_s: float  # with a longer lag, the cluster refuses writes
    trouble: str = ""  # why the archive falls behind


class ClusterStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The status of a cluster."""

    name: str
    uuid: str
    leader: int  # 0: unknown
    term: int  # in MultiPaxos the ballot as a number
    ballot: str = ""  # its round and its proposer, such as "7 of replica 3" for ballot 7.3
    commit: int
    configuration_index: int
    voters: tuple[int, ...]
    tolerates: int  # how many more voters, or members of any role, may be lost before writes stop
    machines: int = 0  # how many hosts the members are on
    tolerates_machines: int = 0  # how many of them may be lost, with everything on them
    storage: str
    protocol: str = "raft"
    quorums: str = "majority"  # of the present voters
    transport: str
    reads: str
    replicas: tuple[ReplicaStatus, ...]
    notes: tuple[str, ...] = ()  # warnings, and repairs that are in progress or wait
    asked: int = 0  # the member that this handle's operations go to; 0: none at the moment
    etcd: tuple[str, ...] = ()  # the URLs for etcd's protocol; `notes` name those that fail
    fault_injection: bool = False
    archive: ArchiveStatus | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        # Earlier releases then ignore the fields that they lack.
        return msgspec.convert, (msgspec.structs.asdict(self), ClusterStatus)

    @property
    def server(self) -> int:
        """The member that serves this handle: the leader, or `asked` in a leaderless protocol."""
        return self.leader if self.protocol in WITH_A_LOG else self.asked

    @property
    def members(self) -> tuple[ReplicaStatus, ...]:
        """The voters or, with separate roles, all members that have a role."""
        return tuple(
            one
            for one in self.replicas
            if one.id in self.voters or (one.duty != "all" and one.listed == "learner")
        )

    def replica(self, id: int) -> ReplicaStatus | None:
        """Return the status of one replica."""
        return next((replica for replica in self.replicas if replica.id == id), None)

    def to_dict(self) -> dict[str, Any]:
        """Return the status as a JSON-serializable dictionary."""
        plain: dict[str, Any] = msgspec.to_builtins(self)
        return plain

    def _repr_html_(self) -> str:
        losses = "no quorum"
        if self.tolerates >= 0:
            losses = f"survives the loss of {format_machines(self.tolerates_machines)}"
        table = html_table(
            f"cluster {self.name!r}: {self.protocol}, {term_or_ballot(self)}; {losses}",
            ("member", "state", "role", "host", "committed", "lag"),
            [(m.id, m.state, m.role, m.hostname, m.commit, m.lag) for m in self.replicas],
        )
        notes = [f"replica {m.id}: {m.reason}" for m in self.replicas if m.reason]
        if self.archive and self.archive.trouble:
            notes.append(f"archive {self.archive.url}: {self.archive.trouble}")
        return table + "".join(f"<p>{escape(note)}</p>" for note in (*notes, *self.notes))


def summarize(
    cluster_spec: ClusterSpec,
    answers: Statuses,
    notes: tuple[str, ...],
    asked: PeerId = 0,
    known: Configuration = NO_MEMBER,
    gateway_urls: Callable[[Statuses], tuple[str, ...]] = lambda _: (),
) -> ClusterStatus:
    """The cluster's status, from its members' answers; `asked` is the member that the client uses.

    `known` is the last known configuration, for moments in which no member answers.
    """
    leader = leader_status(answers)
    newest = leader or _newest(answers)
    configuration = configuration_of(newest) if newest else known
    commit = int(newest.get("commit", 0))  # a proxy leader has none
    answers = retire_rejected(configuration, answers)
    serving = {id: said for id, said in answers.items() if said["state"] == "serving"}
    troubles = find_troubles(configuration, serving, leader, brief_s(cluster_spec.settings.raft))
    healthy = frozenset(serving.keys() - troubles.keys())
    # A member that catches up is no spare, but a quorum that needs it is not lost.
    recovering = healthy | {id for id, trouble in troubles.items() if trouble == CATCHING_UP}
    at_least = min(0, tolerated_in(configuration, recovering))
    # A removed replica may still have an actor. One that is about to be added has a higher id.
    new = {id for id in answers if id >= configuration.next_id}
    ids = sorted(configuration.ids | new)
    warnings = [said["timeout_warning"] for said in answers.values() if said.get("timeout_warning")]
    replicas = tuple(
        _replica(id, configuration, answers.get(id), commit, troubles.get(id, "")) for id in ids
    )
    return ClusterStatus(
        name=cluster_spec.name,
        uuid=cluster_spec.cluster_uuid,
        leader=int(leader["id"]) if leader is not None and leader["role"] == "leader" else 0,
        term=int(newest.get("term", 0)),
        ballot=str(newest.get("ballot", "")),
        commit=commit,
        configuration_index=int(newest.get("configuration_index", 0)),
        voters=tuple(sorted(configuration.voters)),
        tolerates=max(at_least, tolerated_in(configuration, healthy)),
        machines=machine_count(configuration),
        tolerates_machines=max(at_least, tolerated_machines(configuration, healthy)),
        storage=cluster_spec.settings.storage,
        protocol=cluster_spec.settings.protocol,
        quorums=str(configuration.shape),
        transport=cluster_spec.settings.transport,
        reads=cluster_spec.settings.reads,
        replicas=replicas,
        notes=(
            *notes,
            *warnings[:1],
            *trouble_notes(serving, troubles),
            *void_configuration_notes(serving),
            *_slow_disk_notes(replicas),
            *object_notes(cluster_spec, {each.id: each.state_machine for each in replicas}),
        ),
        asked=asked,
        etcd=gateway_urls({id: answers[id] for id in configuration.ids if id in answers}),
        fault_injection=cluster_spec.settings.fault_injection,
        archive=_archive_status(answers),
    )


def term_or_ballot(status: ClusterStatus) -> str:
    """The cluster's term for display, such as "term 7" or "ballot 7.3"."""
    return f"ballot {ballot_text(status.term)}" if status.ballot else f"term {status.term}"


def _slow_disk_notes(replicas: Sequence[ReplicaStatus]) -> list[str]:
    """A note for each replica whose disk is slow, and much slower than those of the others."""
    measured = [replica for replica in replicas if replica.sync_s]
    notes = []
    for replica in measured:
        others_s = [other.sync_s for other in measured if other is not replica]
        if others_s and replica.sync_s > max(SLOW_SYNC_S, SLOW_SYNC_RATIO * median_low(others_s)):
            notes.append(
                f"replica {replica.id} has a slow disk: a sync takes {replica.sync_s * 1e3:.0f} ms,"
                f" compared with {median_low(others_s) * 1e3:.1f} ms elsewhere;"
                f" check the disk of {replica.hostname or 'its host'}"
            )
    return notes


def _archive_status(answers: Statuses) -> ArchiveStatus | None:
    """What the member with the latest news says."""
    known = [said for said in answers.values() if said.get("archive")]
    if not known:
        return None
    said = max(known, key=lambda each: (each["archive"]["serial"], -each["archive_lag_s"]))
    return ArchiveStatus(
        url=said["archive"]["url"],
        run=said["archive"]["run"],
        state=said["archive_state"],
        lag_s=said["archive_lag_s"],
        max_lag_s=said["archive"]["max_lag_s"],
        trouble=said["archive_trouble"],
    )


def _newest(answers: Statuses) -> Status:
    """The status with the newest configuration; empty if no member has one."""
    said = [answer for answer in answers.values() if "configuration" in answer]
    return max(said, key=lambda it: (it["configuration_index"], it.get("commit", 0)), default={})


def _replica(
    id: PeerId,
    configuration: Configuration,
    said: Status | None,
    commit: int,
    trouble: str,
) -> ReplicaStatus:
    peer = configuration.peer(id)
    if said is None:
        said = {"id": id, "state": "gone", "reason": "it has no actor"}
        said |= {"host": peer.host} if peer else {}
    fields = {**said, "listed": "", "trouble": trouble, "lag": 0}
    if peer is not None:  # a member without a store does not know its duty
        fields |= {"listed": peer.role.name.lower(), "duty": peer.duty.name.lower()}
    if said["state"] != "serving":
        fields["connections"] = ()
    elif "log_last" in said:  # a proxy leader has no log
        fields["lag"] = max(0, commit - said["applied"])
        fields["log_entries"] = said["log_last"] - said["log_first"] + 1
        fields["snapshot_index"] = said["log_first"] - 1
    return msgspec.convert(fields, ReplicaStatus)


def has_quorum(configuration: Configuration, healthy: Collection[PeerId]) -> bool:
    """Whether these voters contain quorums of both phases, so that they survive a lost leader.

    No acknowledged write is lost then, because each phase-1 quorum intersects each of phase 2.
    """
    if not configuration.voters:
        return False
    return configuration.quorums.prepares(healthy) and configuration.quorums.chooses(healthy)


def tolerated_in(configuration: Configuration, healthy: frozenset[PeerId]) -> int:
    """The number of healthy members that the group can lose, in the worst case, without stopping.

    -1 if it has stopped already.

    >>> from raycons.consensus.configuration import Peer, Role
    >>> three = Configuration(tuple(Peer(id, 0, Role.VOTER) for id in (1, 2, 3)), next_id=4)
    >>> [tolerated_in(three, frozenset(ids)) for ids in ({1, 2, 3}, {1, 2}, {1})]
    [1, 0, -1]
    """
    return _tolerated(configuration, [{id} for id in healthy])


def _tolerated(configuration: Configuration, groups: Sequence[Set[PeerId]]) -> int:
    """How many of these sets of members it can lose; with separate roles, the minimum over all."""
    voting = [each & configuration.electors for each in groups if each & configuration.electors]
    losses = 0
    while losses <= len(voting) and all(
        has_quorum(configuration, frozenset().union(*rest))
        for rest in combinations(voting, len(voting) - losses)
    ):
        losses += 1
    if configuration.has_separate_roles:
        for players in map(configuration.playing, NEEDED):
            losses = min(losses, sum(not players.isdisjoint(each) for each in groups))
    return losses - 1


def tolerated_machines(configuration: Configuration, healthy: frozenset[PeerId]) -> int:
    """The number of hosts that the group can lose, in the worst case, without stopping.

    -1 if it has stopped already.

    >>> from raycons.consensus.configuration import Peer, Role
    >>> def on(*hosts):
    ...     peers = tuple(Peer(id, 0, Role.VOTER, host=host) for id, host in enumerate(hosts, 1))
    ...     return tolerated_machines(Configuration(peers, next_id=9), frozenset({1, 2, 3}))
    >>> on("a", "b", "c"), on("a", "a", "b"), on("a", "a", "a")
    (1, 0, 0)
    """
    return _tolerated(configuration, _by_machine(configuration, healthy))


def _by_machine(configuration: Configuration, ids: Set[PeerId]) -> list[set[PeerId]]:
    """The members of `ids` on each host."""
    held: dict[str, set[PeerId]] = {}
    for peer in configuration.peers:
        if peer.id in ids:
            held.setdefault(peer.host, set()).add(peer.id)
    return list(held.values())


def machine_count(configuration: Configuration) -> int:
    """The number of hosts that the members are on."""
    return len(_by_machine(configuration, _voting_members(configuration)))


def _voting_members(configuration: Configuration) -> frozenset[PeerId]:
    """The voters or, with separate roles, all members that have a role."""
    if configuration.has_separate_roles:
        return configuration.ids - configuration.joining
    return configuration.voters


def format_machines(count: int) -> str:
    """A number of hosts in words.

    >>> [format_machines(count) for count in (0, 1, 2)]
    ['no host', '1 host', '2 hosts']
    """
    return f"{count or 'no'} host{'s' * (count > 1)}"


def shared_host_warning(name: str, configuration: Configuration) -> str:
    """The warning if a lost host costs more than one member; otherwise ""."""
    members = _voting_members(configuration)
    count = len(members)
    survived = tolerated_machines(configuration, members)
    if survived >= tolerated_in(configuration, members):
        return ""
    return (
        f"cluster {name!r} survives the loss of {format_machines(survived)}: its {count} members "
        f"are on {machine_count(configuration)}. They move automatically when other hosts join "
        f"Ray; with machines={count} a new cluster waits for them"
    )


def leader_status(members: Statuses) -> Status | None:
    """The status that the leader reports; None if there is no leader.

    A disconnected leader continues to report itself as the leader for a while, so the highest term
    decides. In a protocol without leaders, this is the status of the member with the newest
    configuration, or None if no quorum of that configuration serves.
    """
    leaders = [said for said in members.values() if said.get("role") == "leader"]
    if not leaders:
        return _status_without_leader(members)
    return max(leaders, key=lambda said: int(said.get("term", 0)))


def _status_without_leader(members: Statuses) -> Status | None:
    serving = {
        id: said
        for id, said in members.items()
        if said.get("protocol") == "caspaxos" and "missing_file" not in said
    }
    newest = max(serving.values(), key=lambda said: int(said["configuration_index"]), default=None)
    if newest is None:
        return None
    return newest if has_quorum(configuration_of(newest), serving.keys()) else None


def configuration_of(status: Status) -> Configuration:
    """The configuration inside a serving member's status."""
    return msgspec.convert(status["configuration"], Configuration)


def newest_configuration(members: Statuses) -> Configuration | None:
    """The newest configuration that any serving member knows, committed or not."""
    known = [said for said in members.values() if "configuration" in said]
    newest = max(known, key=lambda said: int(said["configuration_index"]), default=None)
    return configuration_of(newest) if newest is not None else None


def is_lost_in_memory(members: Statuses) -> bool:
    """Whether a cluster in memory can never have a quorum again.

    A member that is vacant, or has no actor, has lost its data; a silent one may still have it.
    While the others can choose values, a leader among them may continue without phase 1.
    """
    remembering = frozenset(
        id for id, said in members.items() if said["state"] not in ("vacant", "gone")
    )
    configuration = newest_configuration(members)
    if configuration is None:
        return not remembering
    if configuration.has_separate_roles and tolerated_in(configuration, remembering) < 0:
        return True
    return bool(configuration.voters) and not configuration.quorums.chooses(remembering)


def head_down_note(address: str) -> str:
    """The note while Ray's head does not answer.

    >>> head_down_note("head:6379")
    "Ray's head, head:6379, is not responding; lost replicas are not replaced until it recovers"
    """
    named = f", {address}," if address else ""
    return f"Ray's head{named} is not responding; lost replicas are not replaced until it recovers"
