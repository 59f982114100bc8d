"""The public class of experiments: its arguments and its results."""

from __future__ import annotations

import weakref
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Self, cast

from raycons.arguments import check_choice, check_int
from raycons.charts.events import Kind
from raycons.config import RaftSettings, Roles
from raycons.consensus.quorum import QuorumSystem, ReplicaId
from raycons.errors import BadArgument, Unavailable, Unsupported
from raycons.features.api.quorums import parse_quorums
from raycons.lab.experiments import saved
from raycons.lab.experiments.contract import Backend
from raycons.lab.experiments.faults import Member, is_list
from raycons.lab.experiments.node_backends.contract import NodeBackend
from raycons.lab.experiments.node_backends.simulated import SimulatedNodes
from raycons.lab.experiments.objects.workload import DrawCall, ObjectWorkload
from raycons.lab.experiments.results import ObservedCluster
from raycons.lab.experiments.simulated import SimulatedBackend
from raycons.lab.experiments.spec import (
    ExperimentSpec,
    experiment_spec,
    experiment_workload,
    member_name,
    parse_raft,
    parse_roles,
)
from raycons.lab.experiments.workload import Workload
from raycons.lab.nodes.inspection import mentions, names_class, real_clock_remarks, refers_to
from raycons.lab.nodes.node import Node
from raycons.lab.variants.links import RoundTrips, Table, table_size
from raycons.lab.variants.places import REMOTE, parse_locations, parse_members
from raycons.lab.variants.rules import Rules
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.util.numeric import whole_number

if TYPE_CHECKING:
    from ray.actor import ActorHandle

    from raycons.lab.experiments.ray_base import RayBase

START_S = 30.0  # for the first election, in addition to
START_TIMEOUTS = 20  # this many election timeouts
PLACEMENT_ATTEMPTS = 3  # for the leader of a `Node`
ELECTING = frozenset({"follower", "candidate"})


class Experiment(ObservedCluster):
    """A temporary cluster with clients, which you can break and measure.

    The experiment starts at time 0, once there is a leader and each client has received a response.
    For a `Node` without clients, time 0 is the start of the members.

    The results are available during and after the run. A notebook displays them as a picture. A
    copy, such as the return value of a Ray task, has the results so far and cannot continue.

    Refer to a member as "m1", as 1, or by its label in `rtt_ms`, and to several with a list. An
    impossible step raises BadArgument.

    >>> with Experiment("raft", replicas=5, rtt_ms=20) as x:
    ...     x.kill(x.leader)
    ...     x.run(0.5)
    >>> len(x.followers), bool(x.check())
    (3, True)

    Args:
        protocol: "raft", "multipaxos", "caspaxos", or a subclass of `Raft`, `MultiPaxos` or `Node`.
        backend: "simulated" runs in virtual time and does not need Ray. "ray" spreads actors over
            the nodes of the running Ray cluster, or starts a local one.
        hosts: on Ray, how many eligible nodes to wait for. Spot nodes are not eligible.
        replicas: the number of members; by default 3, or that of `members`, `quorums` or `rtt_ms`.
        roles: separate roles of MultiPaxos: `Roles`, or the numbers of proposers, acceptors,
            replicas and optionally proxies, such as "2,5,2,0".
        quorums: for MultiPaxos and CASPaxos, a quorum system such as `raycons.Flexible`, or text
            such as "prepare=4,accept=2" or "grid=2x3".
        rtt_ms: the round-trip time that is added between members: a number, or a matrix with a row
            and a column for each place. A DataFrame or a nested dictionary is aligned by its
            labels, and a triangle is mirrored. A list of pairs has two places and a time per row.
        members: the place of each member, by its label in `rtt_ms`. A place can repeat. By default,
            each place has one member.
        leader: the member that leads at time 0. A `Node` chooses its own leader, which then swaps
            places with that member.
        jitter_ms: each message between members takes up to this much longer, uniformly at random.
        sync_ms: the duration of each simulated sync. On Ray, it is added to the real duration.
        election_timeout_ms: followers wait between this time and twice as long; by default 200,
            or with `members` at least three times the longest round trip.
        heartbeat_ms: the time between heartbeats; by default 30% of the election timeout.
        raft: the other settings of Raft and MultiPaxos: `RaftSettings`, or a dictionary of them.
        pre_vote: if False, elections work as in the papers: a candidate skips the pre-vote, and
            members vote even while they are hearing from a leader.
        state_machine: a class or an instance to replicate, as in `raycons.start`. It needs `calls`,
            and the log of Raft or MultiPaxos.
        calls: a function that draws a client's next call from a `random.Random`. It returns the
            name of a method, followed by its arguments: `("deposit", "ann", 5)`.
        clients: the number of clients; by default one, or none for a `Node` without `on_request`.
            They reach every member without added delay, but a reply from another member than the
            one that was asked takes the delay between the two. With a list of members instead,
            each client shares the delays and partitions of one of them.
        locations: the places over which the clients are spread: "all", a list, or a dictionary
            with weights. A place needs no member. By default, the weights count the clients.
        connections: how many connections the clients share; by default, each has its own. A shared
            connection batches their requests.
        rate: the operations per second of all clients together. They start on schedule, and their
            latency counts from then. By default, each client waits for its last operation.
        keys: how many keys the clients share. By default, each writes its own key.
        conflicts: instead of `keys`, the fraction of operations on one hot key, from 0 to 1. The
            others use the client's own key.
        read_share: the fraction of operations that are reads. The default is 0, or 0.5 with `rate`,
            `keys`, `conflicts` or a `Node`, where only reads can reveal a lost write.
        read_level: "linearizable", "session" or "stale"; also for the queries of a class.
        client_timeout: how many seconds a client waits before giving up on an operation.
        seed: makes a simulation reproducible. On Ray, it only seeds the clients' choices.

    Raises:
        BadArgument: an argument is invalid.
        Unavailable: the cluster never became available. The error's `experiment` has the results
            since the start of the members.
    """

    def __init__(
        self,
        protocol: str | type[Rules] | type[Node] = "raft",
        *,
        backend: Literal["simulated", "ray"] = "simulated",
        hosts: int = 1,
        replicas: int | None = None,
        roles: Roles | str | Sequence[int] | None = None,
        quorums: QuorumSystem | str | None = None,
        rtt_ms: RoundTrips = 0,
        members: Iterable[str] | None = None,
        leader: Member | None = None,
        jitter_ms: float = 0,
        sync_ms: float | None = None,
        election_timeout_ms: float | None = None,
        heartbeat_ms: float | None = None,
        raft: RaftSettings | Mapping[str, float] | None = None,
        pre_vote: bool = True,
        state_machine: object = None,
        calls: DrawCall | None = None,
        clients: int | Iterable[Member] | None = None,
        locations: Member | Iterable[Member] | Mapping[Any, float] | None = None,
        connections: int | None = None,
        rate: float | None = None,
        keys: int | None = None,
        conflicts: float | None = None,
        read_share: float | None = None,
        read_level: Literal["linearizable", "session", "stale"] = "linearizable",
        client_timeout: float = 5.0,
        seed: int = 0,
    ) -> None:
        roles = None if roles is None else parse_roles(roles)
        members = None if members is None else parse_members(members)
        if isinstance(quorums, str):
            size = len(members) if members else table_size(rtt_ms)
            quorums = parse_quorums(quorums, whole_number(replicas) or size, roles)
        cluster: dict[str, Any] = {
            "replicas": replicas,
            "roles": roles,
            "quorums": quorums,
            "rtt_ms": rtt_ms,
            "jitter_ms": jitter_ms,
            "sync_ms": sync_ms,
            "election_timeout_ms": election_timeout_ms,
            "heartbeat_ms": heartbeat_ms,
            "raft": None if raft is None else parse_raft(raft),
            "pre_vote": pre_vote,
        }
        seed, hosts = check_int("seed", seed), check_int("hosts", hosts, least=1)
        load: dict[str, Any] = {
            "clients": list(clients) if is_list(clients) else clients,
            "connections": connections,
            "rate": rate,
            "keys": keys,
            "conflicts": conflicts,
            "read_share": read_share,
            "read_level": read_level,
            "client_timeout": client_timeout,
            "seed": seed,
            "state_machine": state_machine,
            "calls": calls,
        }
        has_object = state_machine is not None
        spec = experiment_spec(protocol, **cluster, members=members, state_machine=has_object)
        located = parse_locations(locations)
        self._workload = workload = experiment_workload(spec, **load, locations=located)
        leader_id = None if leader is None else spec.places.leader(leader, _possible_leaders(spec))
        self._moved = {id: id for id in spec.duties}  # whose place each member has taken
        self._prepare(workload)
        check_choice("backend", backend, ("simulated", "ray"))
        arguments = {"protocol": spec.name, "backend": backend, "hosts": hosts, **cluster, **load}
        arguments |= {"connections": len(workload.locations), "read_share": workload.read_share}
        arguments |= {"replicas": None if roles else len(spec.duties), "rtt_ms": _round_trips(spec)}
        arguments["clients"] = workload.clients if clients is None else load["clients"]
        arguments["roles"] = spec.settings.roles  # `quorums` may have set the number of acceptors
        if members:
            arguments |= {"members": [*spec.labels.values()], "rtt_ms": _labeled(rtt_ms)}
        if leader_id:
            arguments["leader"] = leader_id
        if weights := spec.places.weights(located):
            arguments["locations"] = {spec.places.name(id): it for id, it in weights.items()}
        if isinstance(workload, ObjectWorkload):
            arguments |= {"state_machine": workload.install.info.name, "read_share": None}
        started: Backend
        if backend == "simulated":
            started = (SimulatedNodes if spec.node else SimulatedBackend)(spec, workload, seed)
        else:
            from raycons.lab.experiments.node_backends.on_ray import RayNodes
            from raycons.lab.experiments.on_ray import RayBackend

            started = (RayNodes if spec.node else RayBackend)(spec, workload, hosts)
            weakref.finalize(self, started.close_soon).atexit = False
        super().__init__(spec, started)
        names = [spec.places.name(home) if home else None for home in workload.homes]
        if is_list(clients):  # a member keeps the name by which it was given
            given = zip(load["clients"], workload.homes, strict=True)
            names = [
                spec.places.name(home) if home >= REMOTE else member_name(it, {})
                for it, home in given
            ]
        self._setup = saved.Setup(
            saved.plain(arguments),
            [*names],
            self._client_distances_s(),
            spec.expected_s,
            started.now,
            [],
        )
        if spec.node:
            self._setup.node_remarks = real_clock_remarks(spec.node) * (backend == "simulated")
        try:
            self._wait_until_serving()
            if leader_id:
                self._start_with_leader(leader_id)
            # Time 0 lies after the initial election. Without clients, its losers may not know yet.
            self._run(1e-6 if workload.clients else 0.01 + spec.expected_s / 2)
            if spec.node and not workload.clients:
                self._record_from_start()
            else:
                self._setup.sent_before = sorted(started.messages().items())
                self._setup.start_s = started.now
        except BaseException:
            self.close()
            raise
        workload.is_warming_up = False

    def _prepare(self, workload: Workload) -> None:
        """Adjust the clients before they start."""
        workload.is_warming_up = True

    def _client_distances_s(self) -> list[dict[str, float]]:
        ids = {old: id for id, old in self._moved.items()}
        by_home = {
            home: {
                member_label(a): s
                for (a, b), s in self._distances_s.items()
                if b == ids.get(home, home) and a < REMOTE
            }
            for home in {*self._workload.homes}
        }
        return [by_home[home] for home in self._workload.homes]

    def _start_with_leader(self, wanted: ReplicaId) -> None:
        """Let a member lead, or move the leader of a `Node` to its place. Raises Unavailable."""
        for _ in range(PLACEMENT_ATTEMPTS):
            self._run(START_S, lambda: self._backend.leadership().leader != 0)
            leader = self._moved.get(self._backend.leadership().leader, wanted)
            if self._spec.node is None:
                self.transfer(wanted)
            elif leader != wanted:
                self._swap_places(leader, wanted)
            # A leader that is too far from a quorum steps down within this time.
            self._run(2 * self._spec.settings.raft.election_timeout_s + 2 * self._spec.expected_s)
            if self._moved.get(self._backend.leadership().leader) == wanted:
                self._faults.clear()
                self._setup.distances_s = self._client_distances_s()
                return
        raise Unavailable.timed_out(
            f"leader={wanted}: no leader stayed in its place; lengthen the election timeout"
        )

    def _swap_places(self, one: ReplicaId, other: ReplicaId) -> None:
        """Swap the members of a `Node` that are in these two members' initial places."""
        swapped, labels = {one: other, other: one}, self._spec.labels
        self._moved = {id: swapped.get(old, old) for id, old in self._moved.items()}
        self._labels = {id: labels[old] for id, old in self._moved.items() if old in labels}
        ids = {old: id for id, old in self._moved.items()}
        delays_s = self._spec.delays_s.items()
        self._distances_s = {(ids.get(a, a), ids.get(b, b)): s for (a, b), s in delays_s}
        homes = [ids.get(home, home) for home in self._workload.locations]
        cast(NodeBackend, self._backend).move_clients(homes)
        self._send_links()

    @property
    def nodes(self) -> dict[str, Any]:
        """The instances of a simulated `Node` class by name, without the killed members."""
        if not isinstance(self._backend, SimulatedNodes):
            raise Unsupported("only a simulation of a Node has nodes, and a saved copy has none")
        return self._backend.nodes()

    def actor(self, name: Member | None) -> ActorHandle[Any]:
        """Return the Ray actor of a member. Each `restart` creates a new one.

        `ray.kill` on it is a crash, as with `kill`, but returns before the member is down.

        Raises Unsupported in a simulation, and BadArgument if the member is down.
        """
        if self._setup.arguments["backend"] != "ray":
            raise Unsupported('a simulation has no actors: use backend="ray"')
        self._check_open()
        return cast("RayBase", self._backend).actor(self._id("get the actor of", name))

    def _run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        is_met = super()._run(seconds, until)
        if isinstance(self._backend, NodeBackend):
            self._has_leader = self._backend.spec.has_leader
        return is_met

    def _roles(self) -> set[str]:
        return {it.role for it in self._backend.events(messages=False) if it.kind is Kind.ROLE}

    def _record_from_start(self) -> None:
        if self._backend.placement():  # on Ray, members run before the back end is ready
            times_s = [event.at_s for event in self._backend.events(messages=True)]
            self._setup.start_s = min([self._start_s, *times_s])

    def _wait_until_serving(self) -> None:
        backend, workload, node = self._backend, self._workload, self._spec.node
        needs_leader = self._spec.has_leader
        if node and workload.clients:
            needs_leader = False
        elif node and not mentions(node, "leader"):
            needs_leader = needs_leader and names_class(node, "leader")
        # Announcements that inspection has missed suggest an election, but do not promise one.
        if node and not workload.clients and not refers_to(node, "announce"):
            needs_leader = bool(roles := self._roles()) and roles <= ELECTING

        def serves() -> bool:
            is_ready = len(workload.served) == workload.clients
            if is_ready and needs_leader:  # last, because on Ray it calls every member
                is_ready = backend.leadership().leader != 0
            return is_ready or bool(backend.violations)

        timeout_s = START_S + START_TIMEOUTS * self._spec.settings.raft.election_timeout_s
        if self._run(timeout_s, serves):
            return
        if node and not workload.clients:
            roles = self._roles()
            is_promised = refers_to(node, "announce", helpers=False) and mentions(node, "leader")
            if not is_promised or (roles and roles.isdisjoint(ELECTING)):  # it holds no elections
                return
        self._record_from_start()
        error = Unavailable.timed_out(
            f"{self._spec.name} did not become available within {timeout_s:g} s. Check that "
            "rtt_ms is well below the timeouts, and that your own code, if any, can elect a "
            "leader and answer requests"
        )
        error.add_note("To see what happened, catch this error and inspect its .experiment.")
        vars(error)["experiment"] = self
        raise error

    def close(self) -> None:
        """Stop the members and delete their data. The results stay available."""
        self._is_closed = True
        self._backend.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def load_experiment(file: Path) -> Experiment:
    """Read a saved experiment. Raises BadArgument."""
    try:
        content = file.read_bytes()
    except OSError as error:
        raise BadArgument(f"{file} cannot be read: {error.strerror}") from None
    experiment = Experiment.__new__(Experiment)
    experiment._restore(saved.decode(content, str(file)))
    return experiment


def _possible_leaders(spec: ExperimentSpec) -> range:
    """Proposers have the first ids. Raises BadArgument for a `Node` without a leader."""
    if spec.node and not spec.has_leader:
        raise BadArgument(f'leader=: {spec.name} never calls announce("leader", term)')
    count = spec.settings.roles.proposers if spec.settings.roles else len(spec.duties)
    return range(1, count + 1) if spec.has_leader else range(0)


def _labeled(rtt_ms: RoundTrips) -> RoundTrips:
    """A table with labels as a nested dictionary."""
    table = Table.read(rtt_ms)
    labels = table.labels.items()
    return {a: {b: table.rows[i - 1][j - 1] for j, b in labels} for i, a in labels}


def _round_trips(spec: ExperimentSpec) -> RoundTrips:
    """The argument `rtt_ms` as it was understood."""
    if spec.uniform_delay_s is not None:
        return round(2e3 * spec.uniform_delay_s, 9)
    ids, labels = spec.duties, spec.labels
    rows = [[round(2e3 * spec.delays_s.get((a, b), 0.0), 9) for b in ids] for a in ids]
    if len({*labels.values()}) < len(ids):
        return rows
    return {labels[a]: {labels[b]: rows[a - 1][b - 1] for b in ids} for a in ids}
