"""What a supervisor does: it creates or resumes the cluster, and replaces lost members.

A supervisor stores nothing: after a restart it finds the members by name, and the group has its own
configuration.
"""

import asyncio
import contextlib
import logging
import secrets
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import cast

from raycons.consensus import membership
from raycons.consensus.configuration import Configuration, Role
from raycons.errors import (
    BadArgument,
    ClusterHeld,
    MembersMissing,
    NoSuchMember,
    OutcomeUnknown,
    RayconsError,
    Refused,
    Unavailable,
)
from raycons.runtime.cluster.eligibility import DRAINING, exclusion_notes
from raycons.runtime.cluster.host_count import head_warnings
from raycons.runtime.cluster.hosts import ineligible, usable, why_unusable
from raycons.runtime.cluster.lost_quorum import lost_quorum_note, unless_quorum_lost
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors, find_member_actors
from raycons.runtime.cluster.ray_connection.nodes import excluded_nodes, ray_nodes
from raycons.runtime.cluster.reports import Statuses
from raycons.runtime.cluster.settings import COMPARED, ClusterSettings
from raycons.runtime.cluster.status import configuration_of, leader_status, machine_count
from raycons.runtime.cluster.supervision.creation import resume_members
from raycons.runtime.cluster.supervision.initial_state import InitialState
from raycons.runtime.cluster.supervision.membership import POLL_S, SURVEY_S, MemberManager
from raycons.runtime.cluster.supervision.opening import SETTLE_S, wait_for_leader
from raycons.runtime.cluster.supervision.placement import host_for_addition
from raycons.runtime.cluster.supervision.repair import (
    DiscardLearner,
    KillStrayActor,
    RepairPlan,
    RepairStep,
    ReplaceReplica,
    RestartReplica,
    next_evacuation_step,
    next_rebalancing_step,
    plan_repair,
)
from raycons.runtime.cluster.supervision.service import Service
from raycons.runtime.cluster.supervision.slow_disks import slow_disk_warning
from raycons.runtime.cluster.troubles import retire_rejected
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import RemoveReplica
from raycons.runtime.transport.contract import PeerId
from raycons.runtime.transport.tasks import start_task

log = logging.getLogger(__name__)


FULL_CHECK_S = 20.0  # between two checks of every member, while the leader reports no problem


class SupervisorLoop(MemberManager):
    """What the supervisor's actor runs on its event loop."""

    def __init__(self, name: str, services: Iterable[type[Service]] = ()) -> None:
        super().__init__(name)
        self._notes: tuple[str, ...] = ()
        self._leader: PeerId = 0  # at the last check
        self._calm = False  # at the last check, there was nothing to do
        self._looked_at = float("-inf")
        self._services = {kind: kind(name, self._serving_actors) for kind in services}
        self._task = start_task(self._supervise(), f"supervise {name}")

    def service[S: Service](self, kind: type[S]) -> S:
        return cast(S, self._services[kind])

    def _serving_actors(self) -> MemberActors | None:
        return None if self._stopping else self._actors

    # --- start ------------------------------------------------------------------------------------

    async def start(
        self,
        settings: ClusterSettings,
        timeout_s: float,
        asked: Collection[str] = COMPARED,
        may_create: bool = True,
    ) -> ClusterSpec:
        """Create or resume the cluster, unless it already runs; returns once it has a leader.

        `asked` names the settings that the user chose. Only these are compared with the settings of
        an existing cluster.

        Raises ClusterExists if they differ, MembersMissing if too few members start in time, and
        ClusterError if the cluster cannot be created; ClusterNotFound unless it `may_create` it.
        """
        deadline = boottime() + timeout_s
        try:
            actors = await self._open_cluster(settings, deadline, asked, may_create)
            statuses = await unless_quorum_lost(
                actors.cluster_spec, wait_for_leader(actors, deadline, self._waits)
            )
        finally:
            self._waits("")
        for service in self._services.values():
            service.learn(actors, statuses)
        slow = slow_disk_warning(self._name, actors.cluster_spec.settings, statuses)
        self._notes = slow + await head_warnings()
        return actors.cluster_spec

    def _waits(self, what: str) -> None:
        self.waits_for = what

    async def restore(
        self, settings: ClusterSettings, timeout_s: float, seed: InitialState
    ) -> ClusterSpec:
        """Create the cluster with the state of a backup; returns once it has a leader.

        The timeout begins when the state is loaded. Raises ClusterExists, ClusterError.
        """
        actors = await self._restore(settings, seed)
        await wait_for_leader(actors, boottime() + timeout_s)
        return actors.cluster_spec

    async def found(
        self, settings: ClusterSettings, timeout_s: float, uuid: str, seed: InitialState
    ) -> ClusterSpec:
        """As `restore`, with the identity `uuid`. Earlier stores must have been set aside."""
        cluster_spec = ClusterSpec(
            name=self._name, uuid=uuid, secret=secrets.token_bytes(32), settings=settings
        )
        self._calm = False  # so the services follow the new members at the next check
        actors = await self._founded(cluster_spec, seed)
        await wait_for_leader(actors, boottime() + timeout_s)
        return cluster_spec

    # --- supervision ------------------------------------------------------------------------------

    async def _supervise(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            try:
                async with self._changing:
                    if not self._stopping:
                        await self._check_members()
            except RayconsError as error:
                log.warning("event=supervision-postponed cluster=%s error=%s", self._name, error)
                self._notes = (str(error),)
            except Exception:
                log.exception("event=supervision-failed cluster=%s", self._name)

    async def _check_members(self) -> None:
        if self._actors is None:
            self._actors = await find_member_actors(self._name)
            if self._actors is None:
                return
        with contextlib.suppress(ClusterHeld):  # another Ray that tries to start it gives up soon
            # An earlier supervisor's lock ends with it.
            await self._lock_cluster(self._actors.cluster_spec.settings)
        if self._calm and boottime() - self._looked_at < FULL_CHECK_S:
            self._calm = await self._leader_sees_all()
            if self._calm:
                return
        self._looked_at = boottime()
        self._calm = await self._check_all_members(self._actors)
        if self._leader and self._actors.cluster_spec.settings.protocol != "caspaxos":
            for service in self._services.values():
                service.follow(await self._ensure_client())

    async def _leader_sees_all(self) -> bool:
        """Whether the leader is connected to all members. This needs one call instead of many."""
        try:
            if self._actors is not None and self._actors.cluster_spec.settings.roles is not None:
                said = await self._actors.status(self._leader)  # it accepts no clients
            else:
                said = await (await self._ensure_client()).inspect(timeout_s=POLL_S)
        except RayconsError:
            return False
        if "configuration" not in said:
            return False
        configuration = configuration_of(said)
        followers = said["followers"]
        return (
            said["role"] == "leader"
            and not _is_reconfiguring(configuration)
            and {int(id) for id in followers} | {said["id"]} >= configuration.ids
            and all(follower["silent_s"] < POLL_S for follower in followers.values())
        )

    async def _check_all_members(self, actors: MemberActors) -> bool:
        """Check every member, and repair the cluster; returns whether nothing was necessary."""
        settings = actors.cluster_spec.settings
        await actors.refresh()
        # Both at once: silent members take some seconds, and so do silent hosts.
        surveys = [self._inspect_hosts_if_due(settings)] if self._losses.down_since else []
        statuses, *_ = await asyncio.gather(actors.statuses(), *surveys)
        nodes = {id: str(status["node"]) for id, status in statuses.items() if "node" in status}
        self._losses.nodes |= nodes
        view = leader_status(statuses)
        if view is None:
            # There is no leader to ask. If actors are missing, the group may need them to elect
            # one.
            await self._restart_missing(actors, statuses)
            self._notes = (self._no_leader_note(actors.cluster_spec, statuses),)
            return False
        self._leader = int(view["id"])
        configuration, based_on = configuration_of(view), int(view["configuration_index"])
        if int(view["commit"]) < based_on:
            self._notes = ("a membership change is not committed yet",)
            return False
        now = boottime()
        statuses = retire_rejected(configuration, statuses)
        states = {id: str(status["state"]) for id, status in statuses.items()}
        self._losses.record(configuration.ids, states, now)
        lost_since = self._losses.down_since
        healthy = not lost_since and all(id in configuration.ids for id in statuses)
        if healthy and not _is_reconfiguring(configuration):
            slow = slow_disk_warning(self._name, settings, statuses)
            spread, placement = await self._rebalance(actors, configuration, nodes)
            alive = [node["NodeID"] for node in await asyncio.to_thread(ray_nodes) if node["Alive"]]
            await self._strays.update(
                actors.cluster_spec, configuration, alive, nodes.values(), now
            )
            strays = self._strays.notes
            self._notes = spread.notes + placement + strays + slow + await head_warnings()
            for step in spread.steps:
                await self._execute_step(step, actors, configuration, based_on)
            return not spread.notes
        if lost_since:
            await self._inspect_hosts_if_due(settings)
        returned = self._note_returns(configuration, states, now)
        decided = plan_repair(
            configuration=configuration,
            states=states,
            lost_since=self._losses.down_since,
            alive=[host.host for host in self._hosts if host.host],
            now=now,
            grace_s=settings.repair_grace_s,
            excluded=[host.host for host in self._hosts if host.host and host.excluded],
            last_resort=ineligible(self._hosts) if settings.hosts is None else (),
            returned=returned,
        )
        self._notes = decided.notes + self._strays.notes
        if lost_since and (why := why_unusable([it for it in self._hosts if it.problem])):
            self._notes += (f"not every host can hold a new replica: {why}",)
        for step in decided.steps:
            await self._execute_step(step, actors, configuration, based_on)
        return False

    def _no_leader_note(self, cluster_spec: ClusterSpec, statuses: Statuses) -> str:
        """A status reports the lost stores that members show; this adds those that hosts show."""
        lost = lost_quorum_note(cluster_spec, statuses, self._hosts)
        is_news = lost and not lost_quorum_note(cluster_spec, statuses)
        return lost if is_news else "no leader at present"

    async def _rebalance(
        self, actors: MemberActors, configuration: Configuration, homes: Mapping[PeerId, str]
    ) -> tuple[RepairPlan, tuple[str, ...]]:
        """Whether a member moves to a free host, now or soon; and notes on those that cannot.

        `homes` has the node of each member. One moves if it shares its host, or may not stay there.
        """
        settings = actors.cluster_spec.settings
        excluded = await excluded_nodes(settings.hosts)
        misplaced = {id: excluded[node] for id, node in homes.items() if node in excluded}
        notes = tuple(f"the host of replica {id} {why}" for id, why in misplaced.items())
        allowed: list[str] = []
        if machine_count(configuration) < len(configuration.ids):
            notes += exclusion_notes(excluded)
        if misplaced or machine_count(configuration) < len(configuration.ids):
            nodes = {node["NodeID"] for node in await asyncio.to_thread(ray_nodes) if node["Alive"]}
            nodes -= excluded.keys()
            # A survey is a task on each node, which would keep an autoscaler from ending idle ones.
            if nodes - {*homes.values()} and boottime() - self._surveyed_at >= SURVEY_S:
                await self._inspect_hosts(settings)
            allowed = [it.host for it in self._hosts if not it.problem and it.node in nodes]
        move = next_evacuation_step(configuration, misplaced, allowed, self._leader)
        grace_s = 0.0 if move and misplaced[move.lost] == DRAINING else settings.repair_grace_s
        move = move or next_rebalancing_step(configuration, allowed, self._leader)
        return self._moves.due(move, boottime(), grace_s), notes

    def _note_returns(
        self, configuration: Configuration, states: Mapping[PeerId, str], now: float
    ) -> set[PeerId]:
        """The replicas that are down although their hosts have returned."""
        on_living_hosts = {
            peer.id: states.get(peer.id, "gone")
            for peer in configuration.peers
            if peer.host and self._node_of(peer.host)
        }
        responding = self._nodes - {host.node for host in self._hosts if host.silent}
        return self._losses.note_returns(on_living_hosts, responding, now)

    async def _restart_missing(self, actors: MemberActors, statuses: Statuses) -> None:
        settings = actors.cluster_spec.settings
        if boottime() - self._surveyed_at < SURVEY_S or settings.storage == "memory":
            return
        gone = any(status["state"] == "gone" for status in statuses.values())
        known = [configuration_of(each) for each in statuses.values() if "configuration" in each]
        missing = any(id not in statuses for each in known for id in each.ids)
        if gone or missing or not statuses:
            await actors.refresh()
            running = {*actors.ids}
            await resume_members(actors, await self._inspect_hosts(settings))
            self._losses.note_restarts({*actors.ids} - running, boottime())

    async def _execute_step(
        self, step: RepairStep, actors: MemberActors, configuration: Configuration, based_on: int
    ) -> None:
        log.info("event=supervision cluster=%s step=%r", self._name, step)
        match step:
            case RestartReplica():
                node = self._node_of(step.host)
                if node is not None and step.id not in actors.ids:
                    self._losses.nodes[step.id] = node
                    await actors.spawn(step.id, node)
            case KillStrayActor():
                await actors.close([step.id])
            case DiscardLearner():
                await self._change_members(RemoveReplica(step.id), based_on)
            case ReplaceReplica():
                await self._add(actors, step.host, configuration, based_on, replaces=step.lost)

    # --- changes by hand --------------------------------------------------------------------------

    async def add_member(self, timeout_s: float) -> PeerId:
        """Add a voter on the host with the fewest members; returns its id once it votes."""
        deadline = boottime() + timeout_s
        async with self._changing:
            actors, id = await self._begin_addition(deadline)
        late = f"replica {id} was added and is still catching up; status() shows its progress"
        await _wait_for_change(actors, lambda now: id in now.voters, deadline, late)
        self._notes = ()
        return id

    async def _begin_addition(self, deadline: float) -> tuple[MemberActors, PeerId]:
        while True:
            actors, configuration, based_on = await self._stable_configuration(deadline)
            _check_resizable(self._name, configuration)
            _check_growth(configuration)
            await self._inspect_hosts(actors.cluster_spec.settings)
            voters = [peer.host for peer in configuration.peers if peer.role == Role.VOTER]
            host = host_for_addition(usable(self._hosts), voters)
            if host is None:
                raise Unavailable("no live host can hold another replica")
            try:
                return actors, await self._add(actors, host, configuration, based_on, replaces=0)
            except OutcomeUnknown:
                # At most an id was used up. The leader may still be restoring its object.
                if boottime() >= deadline:
                    raise

    async def remove_member(self, id: PeerId, timeout_s: float) -> None:
        """Remove a replica from the configuration and end its actor; its data stays on disk.

        Raises NoSuchMember, LastVoter.
        """
        deadline = boottime() + timeout_s
        async with self._changing:
            actors, configuration, based_on = await self._stable_configuration(deadline)
            if configuration.peer(id) is None:
                raise NoSuchMember(
                    f"cluster {self._name!r} has no member {id}; it has {sorted(configuration.ids)}"
                )
            _check_resizable(self._name, configuration)
            # A leader that removes itself may be gone before it can answer.
            with contextlib.suppress(OutcomeUnknown):
                await self._change_members(RemoveReplica(id), based_on)
            late = (
                f"the removal of replica {id} is not confirmed yet; check status() before you retry"
            )
            await _wait_for_change(actors, lambda now: id not in now.ids, deadline, late)
            await actors.close([id])
            self._notes = ()

    async def _stable_configuration(
        self, deadline: float
    ) -> tuple[MemberActors, Configuration, int]:
        """The member actors, and a configuration without a change in progress."""
        while True:
            try:
                actors = await self._find_running()
            except MembersMissing as error:
                if boottime() >= deadline:
                    raise Unavailable.timed_out(str(error)) from None
                await asyncio.sleep(SETTLE_S)
                continue
            if actors is None:
                raise Unavailable(f"cluster {self._name!r} has no members at present")
            view = leader_status(await actors.statuses())
            if view is not None:
                configuration = configuration_of(view)
                if not _is_reconfiguring(configuration):
                    return actors, configuration, int(view["configuration_index"])
            if boottime() >= deadline:
                raise Unavailable.timed_out(
                    f"cluster {self._name!r} has no leader, or another change has not finished"
                )
            await asyncio.sleep(SETTLE_S)

    # --- end --------------------------------------------------------------------------------------

    async def halt(self) -> None:
        """Stop supervising, because the members are about to be stopped."""
        async with self._changing:
            self._stopping = True
            for service in self._services.values():
                await service.halt()
            await self._forget_actors()

    def notes(self) -> tuple[str, ...]:
        """The repairs that are in progress or wait, for the status."""
        cautions = self._actors.cautions if self._actors is not None else ()
        of_services = (note for service in self._services.values() for note in service.notes)
        return (*self._notes, *of_services, *cautions)


async def _wait_for_change(
    actors: MemberActors, has_change: Callable[[Configuration], bool], deadline: float, late: str
) -> None:
    """Wait until the leader has completed a change of members. Raises OutcomeUnknown."""
    while True:
        view = leader_status(await actors.statuses())
        if view is not None and has_change(now := configuration_of(view)) and not now.joint:
            return
        if boottime() >= deadline:
            raise OutcomeUnknown.timed_out(late)
        await asyncio.sleep(SETTLE_S)


def _check_resizable(name: str, configuration: Configuration) -> None:
    """Raise BadArgument if the number of members is fixed."""
    if configuration.has_separate_roles:
        raise BadArgument(
            f"cluster {name!r} was started with roles=, which fixed the number of members in each "
            "role: lost ones are replaced, but none can be added or removed; start another cluster "
            "with other roles, and copy the data"
        )


def _is_reconfiguring(configuration: Configuration) -> bool:
    return configuration.joint or any(peer.role == Role.JOINING for peer in configuration.peers)


def _check_growth(configuration: Configuration) -> None:
    """Raise Refused if the group accepts no further voter, before a store is created for one."""
    try:
        membership.grown(configuration, configuration.next_id)
    except membership.BadChange as error:
        raise Refused(str(error)) from None
