"""Creates, calls and ends a cluster's member actors. It makes no decisions."""

import asyncio
import contextlib
import logging
import uuid as uuids
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import msgspec

from raycons.consensus.configuration import Configuration, Duty
from raycons.errors import ClusterError, MembersMissing
from raycons.runtime.cluster.hosts import decode_settings, encode_settings, write_markers
from raycons.runtime.cluster.markers import ClusterMarker
from raycons.runtime.cluster.naming import running_members
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.actor import member_class
from raycons.runtime.member.ray_support.lookup import actor_named, call_in_thread, ray_connection_id
from raycons.runtime.member.ray_support.naming import member_name
from raycons.runtime.member.ray_support.rediscovery import (
    REPLY_TIMEOUT_S,
    FoundMember,
    find_members,
)
from raycons.runtime.member.serving.archiving import Link
from raycons.runtime.member.spec import MemberInfo, MemberSpec, MemberState, without_run
from raycons.runtime.member.storage.layout import LogBase
from raycons.runtime.transport.contract import Address, PeerId

log = logging.getLogger(__name__)

STATUS_S = 3.0  # a member that does not answer in this time counts as unreachable for now
MAKE_S = 60.0  # the timeout for starting an actor process, or creating a store
CLOSE_S = 10.0  # the timeout for writing everything to disk at a stop
CALLS = 20  # the limit for repeating calls that Ray loses
PAUSE_S = 0.1  # after a lost call
GONE_S = 15.0  # for Ray to release the names of killed actors


class ClusterSpec(msgspec.Struct, frozen=True, kw_only=True):
    """What all members of a cluster share."""

    name: str
    uuid: str  # of its disks: see `member.spec.with_run`
    secret: bytes
    settings: ClusterSettings

    @property
    def cluster_uuid(self) -> str:
        """The identity that users see, which stays when the cluster continues from its archive."""
        return without_run(self.uuid)

    def member_spec(self, id: PeerId, duty: Duty = Duty.ALL) -> MemberSpec:
        """The constructor argument of one member; `duty` matters only for a new store."""
        settings = self.settings
        return MemberSpec(
            cluster=self.name,
            uuid=self.uuid,
            id=id,
            secret=self.secret,
            storage=settings.storage,
            protocol=settings.protocol,
            duty=duty,
            transport=settings.transport,
            path=settings.path,
            port_range=settings.port_range,
            fault_injection=settings.fault_injection,
            raft=settings.raft,
            member=settings.member,
            settings=encode_settings(settings),
            runner=settings.runner if settings.fault_injection else b"",
            state_machine=settings.state_machine,
        )


def new_uuid() -> str:
    """A new identity, which distinguishes clusters of the same name."""
    return str(uuids.uuid4())


class MemberActors:
    """The actors of one cluster, by member id.

    `cautions` are warnings for the user who started it.
    """

    def __init__(self, cluster_spec: ClusterSpec, cautions: tuple[str, ...] = ()) -> None:
        self.cluster_spec = cluster_spec
        self.cautions = cautions
        self.hostnames: dict[PeerId, str] = {}  # for errors; known for the founders
        self._handles: dict[PeerId, Any] = {}
        self._joined: bytes | None = None  # the connection to Ray with which the handles were found

    @property
    def ids(self) -> list[PeerId]:
        """The members that had an actor when last checked."""
        return sorted(self._handles)

    async def refresh(self) -> None:
        """Look up all of the cluster's actors by name."""
        self.forget_old_ray()
        await self.look_up(await call_in_thread(running_members, self.cluster_spec.name))

    def forget_old_ray(self) -> None:
        """Forget the actors if they belong to a Ray that this process has left."""
        if self._joined not in (None, ray_connection_id()):
            self._handles.clear()

    async def look_up(self, ids: Iterable[PeerId]) -> None:
        """Look up the actors of these members, unless they are known."""
        unknown = [id for id in ids if id not in self._handles]
        self.add(await find_members(self.cluster_spec.name, self.cluster_spec.uuid, unknown))

    def add(self, found: Mapping[PeerId, FoundMember]) -> None:
        self.forget_old_ray()
        self._joined = ray_connection_id()
        self._handles.update((id, each.handle) for id, each in found.items())

    async def spawn(self, id: PeerId, node: str | None, duty: Duty = Duty.ALL) -> MemberInfo:
        """Create a member's actor on `node`; it opens its store, if there is one.

        `duty` is for a member that will create its store.

        Raises ClusterError if the actor does not start, or its name is still in use.
        """
        actor = member_class(member_name(self.cluster_spec.name, id), node)
        try:
            handle = actor.remote(self.cluster_spec.member_spec(id, duty))
        except ValueError as error:
            raise ClusterError(f"replica {id} still has an actor under its name") from error
        self._handles[id] = handle
        return await _member_info(handle, self._failure(id, "did not start"))

    async def create_store(self, id: PeerId) -> MemberInfo:
        return await self._call_once(
            id,
            lambda member: member.make.remote(),
            MemberState.MADE,
            self._failure(id, "could not create its store"),
        )

    async def load_chunk(self, id: PeerId, number: int, piece: Any) -> None:
        """Give a member with a new store a piece of a backup."""
        member = self._handles[id]
        failure = f"replica {id} could not be restored"
        await _call(member.load.remote(number, piece), MAKE_S, failure)

    async def bootstrap(
        self,
        id: PeerId,
        configuration: Configuration,
        addresses: dict[PeerId, Address],
        *base: LogBase,
    ) -> MemberInfo:
        """Give a member with a new store its first configuration.

        `base` is the last log entry that the state of a backup includes, if one was loaded.
        """
        return await self._call_once(
            id,
            lambda member: member.begin.remote(configuration, addresses, *base),
            MemberState.SERVING,
            self._failure(id, "could not begin to serve"),
        )

    def _failure(self, id: PeerId, what: str) -> str:
        where = f"on host {self.hostnames[id]}, " if id in self.hostnames else ""
        return f"{where}replica {id} {what}"

    async def _call_once(
        self, id: PeerId, ask: Callable[[Any], Any], reached: MemberState, failure: str
    ) -> MemberInfo:
        """Call something that a member does only once.

        If Ray lost the call or its answer, the member's own state shows the result. If the call is
        repeated while the first one is in progress, the member refuses it, and the first one was
        enough.
        """
        member = self._handles[id]
        lost = False
        for _ in range(CALLS):
            try:
                done: MemberInfo = await _call(ask(member), MAKE_S, failure)
                return done
            except ClusterError as error:
                if not (lost or _is_lost(error)):
                    raise
                lost = True
                introduction = await _member_info(member, failure)
                if introduction.state is reached:
                    return introduction
                if not _is_lost(error):
                    raise
        raise ClusterError(f"{failure}: Ray lost {CALLS} calls")

    async def write_markers(self, hosts: Iterable[str]) -> dict[str, str]:
        """Let every living host record the cluster, and the hosts of its members.

        Returns the nodes that did not, with the reasons.
        """
        settings = self.cluster_spec.settings
        if settings.storage == "memory":
            return {}  # the cluster ends with its processes, and its name is free again
        marker = ClusterMarker(
            name=self.cluster_spec.name, uuid=self.cluster_spec.uuid, path=settings.path
        )
        return await write_markers(marker.with_hosts(hosts))

    async def send_addresses(self, addresses: dict[PeerId, Address]) -> None:
        """Send every member the others' addresses. One that misses this finds them itself."""
        for handle in self._handles.values():
            handle.locate.remote(addresses)

    async def store_gateway_config(self, id: PeerId, order: str) -> bool:
        """Let a member keep the settings of the etcd gateways; returns whether it confirmed it."""
        if (member := self._handles.get(id)) is None:
            return False
        try:
            await _call(member.keep_gateways.remote(order), CLOSE_S, f"replica {id} failed")
        except ClusterError as error:
            log.warning(
                "event=gateways-not-kept cluster=%s error=%s", self.cluster_spec.name, error
            )
            return False
        return True

    async def keep_link(self, id: PeerId, link: Link) -> None:
        """Let a member record its archive and its run. Raises ClusterError."""
        failure = f"replica {id} could not record its archive"
        if (member := self._handles.get(id)) is None:
            raise ClusterError(f"{failure}: it has no actor")
        await _call(member.keep_link.remote(link), CLOSE_S, failure)

    async def statuses(self, within_s: float = STATUS_S) -> dict[PeerId, dict[str, Any]]:
        """The status of each member; a silent one is unreachable or gone."""
        ids = self.ids
        answers = await asyncio.gather(*(self.status(id, within_s) for id in ids))
        return dict(zip(ids, answers, strict=True))

    async def status(self, id: PeerId, within_s: float = STATUS_S) -> dict[str, Any]:
        """The status of one member, as in `statuses`."""
        import ray

        if (handle := self._handles.get(id)) is None:
            return {"id": id, "state": "gone", "reason": "it has no actor"}
        try:
            status: dict[str, Any] = await asyncio.wait_for(handle.status.remote(), within_s)
        except ray.exceptions.ActorUnavailableError:
            return {"id": id, "state": "unreachable", "reason": "its process is being restarted"}
        except ray.exceptions.ActorDiedError, ray.exceptions.ActorUnschedulableError:
            # Unschedulable: pinned to a node that no longer exists. Ray ends such actors as well.
            if self._handles.get(id) is handle:
                del self._handles[id]
            return {"id": id, "state": "gone", "reason": "its actor is dead"}
        except ray.exceptions.RayTaskError as error:
            return {"id": id, "state": "failed", "reason": f"{error.cause!r}"}
        except TimeoutError:
            reason = f"it has not answered for {within_s:.2g} s"
            return {"id": id, "state": "unreachable", "reason": reason}
        except ray.exceptions.RayError as error:
            return {"id": id, "state": "unreachable", "reason": str(error)}
        return status

    async def close(self, ids: Iterable[PeerId]) -> None:
        """Let members write everything to disk, then end their actors for good."""
        handles = [self._handles.pop(id) for id in ids if id in self._handles]
        await asyncio.gather(*(end_actor(each, each.close, CLOSE_S) for each in handles))

    async def close_all(self) -> None:
        """Close all members, and wait until Ray has released their names. Raises ClusterError."""
        await self.close(self.ids)
        await _wait_for_names_released(self.cluster_spec.name)


async def end_actor(actor: Any, last_method: Any, timeout_s: float) -> None:
    """Kill an actor for good, after its `last_method` has had `timeout_s` to finish."""
    import ray

    with contextlib.suppress(TimeoutError, ray.exceptions.RayError):
        await asyncio.wait_for(last_method.remote(), timeout_s)
    ray.kill(actor, no_restart=True)


async def _member_info(member: Any, failure: str) -> MemberInfo:
    """A member's introduction; the question is repeated if Ray loses it."""
    for left in reversed(range(CALLS)):
        try:
            said: MemberInfo = await _call(member.introduce.remote(), MAKE_S, failure)
            return said
        except ClusterError as error:
            if not (left and _is_lost(error)):
                raise
            await asyncio.sleep(PAUSE_S)
    raise AssertionError("unreachable")


async def _call(reference: Any, seconds: float, failure: str) -> Any:
    import ray

    try:
        return await asyncio.wait_for(reference, seconds)
    except ray.exceptions.RayTaskError as error:
        raise ClusterError(f"{failure}: {error.cause}") from error
    except TimeoutError as error:
        raise ClusterError.timed_out(f"{failure} within {seconds:.0f} s") from error
    except ray.exceptions.RayError as error:
        raise ClusterError(f"{failure}: {error}") from error


def may_have_executed(error: ClusterError) -> bool:
    """Whether a failed call may have been executed: the member itself did not refuse it."""
    import ray

    return not isinstance(error.__cause__, ray.exceptions.RayTaskError)


def _is_lost(error: ClusterError) -> bool:
    """Whether Ray lost the call or its answer, so that the member may have executed it or not."""
    import ray

    return isinstance(error.__cause__, ray.exceptions.ActorUnavailableError)


async def kill_members(name: str) -> bool:
    """End every member actor of the cluster for good; returns whether there was any.

    Everything that a member acknowledged is on its disk. Raises ClusterError if Ray does not
    release the names.
    """
    import ray

    ids = await call_in_thread(running_members, name)
    for id in ids:
        handle = await call_in_thread(actor_named, member_name(name, id))
        if handle is not None:
            ray.kill(handle, no_restart=True)
    await _wait_for_names_released(name)
    return bool(ids)


async def _wait_for_names_released(name: str) -> None:
    """Wait until Ray has released the names of ended actors. Raises ClusterError at a deadline."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + GONE_S
    while ids := await call_in_thread(running_members, name):
        if loop.time() >= deadline:
            raise ClusterError.timed_out(f"Ray has not terminated the actors of replicas {ids}")
        await asyncio.sleep(0.05)


async def find_member_actors(name: str, rest_s: float = REPLY_TIMEOUT_S) -> MemberActors | None:
    """The members that serve under `name`, found through their actors; None if there are none.

    Raises MembersMissing; see `find_cluster`.
    """
    found = await find_cluster(name, rest_s)
    if not found:
        return None
    actors = MemberActors(cluster_spec_of(name, next(iter(found.values())).introduction))
    actors.add(found)
    return actors


async def find_cluster(name: str, rest_s: float = REPLY_TIMEOUT_S) -> dict[PeerId, FoundMember]:
    """The members that answer under `name`, all of one cluster; for `rest_s` see `find_members`.

    Raises MembersMissing if there are actors, but none identifies itself, because it is restarting
    or paused. Treating that as no cluster would create a second one, or leave this one running.
    """
    ids = await call_in_thread(running_members, name)
    found = await find_members(name, "", ids, rest_s)
    if not found and ids:
        raise MembersMissing(
            f"no member of cluster {name!r} is responding, although replicas {ids} have an actor; "
            "they may be starting, paused or overloaded: try again"
        )
    uuid = next((each.introduction.uuid for each in found.values()), None)
    return {id: each for id, each in found.items() if each.introduction.uuid == uuid}


def cluster_spec_of(name: str, introduction: MemberInfo) -> ClusterSpec:
    """What all members share, from one member's answer."""
    return ClusterSpec(
        name=name,
        uuid=introduction.uuid,
        secret=introduction.secret,
        settings=decode_settings(introduction.settings),
    )
