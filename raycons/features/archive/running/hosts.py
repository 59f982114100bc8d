"""Starts, sets aside and creates the members of a run, through the cluster's supervisor."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator

import msgspec
from msgspec.structs import replace

from raycons.config import MIB
from raycons.errors import (
    ClusterError,
    ClusterHeld,
    ClusterNotFound,
    MembersMissing,
)
from raycons.features.archive.core.format import Claim
from raycons.features.archive.core.takeover import Disks, Fallback, Members
from raycons.features.archive.running import liveness
from raycons.features.archive.running.aside import set_aside, set_aside_older, uuids_on
from raycons.features.archive.running.members import ClusterSource
from raycons.features.archive.running.messages import Progress, StartRequest
from raycons.features.archive.running.scratch import Scratch, remove_leftovers
from raycons.features.archive.running.tasks import Tasks
from raycons.features.archive.settings import MAX_LAG_S, check_protocol
from raycons.features.autostart import kill_programs
from raycons.runtime.cluster.connection import open_client
from raycons.runtime.cluster.hosts import HostReport, encode_settings, inspect_hosts
from raycons.runtime.cluster.markers import data_root
from raycons.runtime.cluster.member_actors import (
    ClusterSpec,
    MemberActors,
    find_member_actors,
    kill_members,
)
from raycons.runtime.cluster.naming import running_members
from raycons.runtime.cluster.ray_connection.connecting import actor_result
from raycons.runtime.cluster.reports import Status, Statuses, has_state
from raycons.runtime.cluster.settings import settings_for_restore
from raycons.runtime.cluster.status import leader_status, newest_configuration, tolerated_in
from raycons.runtime.cluster.supervision.initial_state import InitialState
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.member.replay import in_pieces
from raycons.runtime.member.serving.archiving import Link
from raycons.runtime.member.spec import with_run, without_run
from raycons.runtime.member.storage.layout import EMPTY
from raycons.runtime.state_machines.contract import STAMPED_FORMAT

SLOW_HOSTS_S = 30.0  # the longest wait for hosts with disks, and at most half of the timeout
LOOK_S = 1.0  # between two looks at members that have no leader
WITHOUT_DATA = ("vacant", "made", "retired", "gone")  # states of members
LOADED_PIECE_BYTES = 4 * MIB  # Ray's calls for one piece cost as much as storing a megabyte
_DIED = "the supervisor died during startup; start again"


def newest_link(statuses: Statuses) -> Link | None:
    """The link of the latest run that any member knows."""
    said = (each["archive"] for each in statuses.values() if each.get("archive"))
    return max(msgspec.convert([*said], list[Link]), key=lambda link: link.serial, default=None)


async def open_source(cluster_spec: ClusterSpec, tasks: Tasks) -> ClusterSource:
    """A client of the running cluster."""
    actors = MemberActors(cluster_spec)
    await actors.refresh()
    return ClusterSource(actors, await open_client(cluster_spec), tasks)


class RayHosts:
    """The `takeover.Hosts` of one start. `on_claim` is called when the run has its number."""

    def __init__(
        self, name: str, request: StartRequest, tasks: Tasks, on_claim: Callable[[Claim], None]
    ) -> None:
        self.progress = Progress()
        self.source: ClusterSource | None = None
        self.link: Link | None = None  # the newest on the disks; later that of this run
        self.own_token = ""  # of a run that this process had before
        self.former_urls: set[str] = set()  # of an archive that has moved
        self._name = name
        self._request = request
        self._tasks = tasks
        self._on_claim = on_claim
        self._began = boottime()
        self._cluster_spec: ClusterSpec | None = None
        self._uuids: set[str] = set()  # of the stores that were found
        self._owner: Claim | None = None
        self._scratch: Scratch | None = None
        self._pieces: Iterator[tuple[bytes, bool]] = iter(())

    async def close(self) -> None:
        """Release what only the start has needed."""
        if self._scratch is not None:
            await self._scratch.run(setattr, self, "_pieces", iter(()))  # closes their view
            await self._scratch.close()
            self._scratch = None

    # --- the disks --------------------------------------------------------------------------------

    async def resume(self, fallback: Fallback) -> Disks | None:
        request = self._request
        if not await call_in_thread(running_members, self._name):
            await set_aside_older(self._name, request.settings.path, await self._look())
        patience_s = min(SLOW_HOSTS_S, request.timeout_s / 2)
        patient_until = self._began + patience_s * (fallback is Fallback.AFTER_A_WAIT)
        while True:
            try:
                resuming = request.supervisor.resume.remote(request.settings, LOOK_S, request.asked)
                return await self._whole(await actor_result(resuming, _DIED))
            except ClusterNotFound:
                return None
            except ClusterHeld:
                raise
            except MembersMissing:
                if fallback is not Fallback.NEVER:
                    if disks := await self._lacking(is_patient=boottime() < patient_until):
                        return disks
                if boottime() >= self._began + request.timeout_s:
                    raise
            await asyncio.sleep(LOOK_S / 4)

    async def _whole(self, cluster_spec: ClusterSpec) -> Disks:
        check_protocol(cluster_spec.settings.protocol)
        actors = MemberActors(cluster_spec)
        await actors.refresh()
        statuses = await actors.statuses()
        if leader_status(statuses) is None or not any(map(_is_serving, statuses.values())):
            # Without their link, these disks would look like those of an earlier run.
            raise MembersMissing(f"the members of cluster {self._name!r} are not responding")
        self._cluster_spec, self._uuids = cluster_spec, {cluster_spec.uuid}
        self.link = newest_link(statuses)
        return Disks(without_run(cluster_spec.uuid), self.link, is_whole=True)

    async def _lacking(self, *, is_patient: bool) -> Disks | None:
        """The disks, if they can have no leader; None while they may still get one."""
        hosts = await self._look()
        if any(host.silent for host in hosts):
            return None  # Ray counts it as alive, and it may have a disk
        try:
            actors = await find_member_actors(self._name)
        except MembersMissing:
            return None  # its members are starting
        statuses = await actors.statuses() if actors is not None else {}
        states = {s.id: "opening" for host in hosts for s in host.stores if s.id and not s.retired}
        states |= {id: said["state"] for id, said in statuses.items() if said["state"] != "gone"}
        possible = {id for id, state in states.items() if state not in WITHOUT_DATA}
        homes = {id for host in hosts if host.marker is not None for id in host.marker.hosts}
        configuration = newest_configuration(statuses)
        if configuration is not None and configuration.peers:
            homes = {peer.host for peer in configuration.peers}
            may_lead = tolerated_in(configuration, frozenset(possible)) >= 0
        else:
            size = (actors.cluster_spec if actors is not None else self._request).settings.size
            may_lead = "opening" in states.values() or 2 * len(possible) > size
        if may_lead:
            return None
        if is_patient and (not homes or homes - {host.host for host in hosts}):
            self.progress = Progress("waits for the hosts with its disks")
            return None
        self._uuids, self.link = uuids_on(hosts), newest_link(statuses)
        identities = {*map(without_run, self._uuids)}
        if len(identities) > 1:
            raise ClusterError(
                f"the hosts hold data for {len(identities)} clusters named {self._name!r}: move "
                "the directories of all but one away"
            )
        return Disks(next(iter(identities), ""), self.link, is_whole=False)

    async def _look(self) -> list[HostReport]:
        """The hosts, with the stores in the place that they remember."""
        settings = self._request.settings
        hosts = await inspect_hosts(self._name, settings)
        paths = {host.marker.path for host in hosts if host.marker is not None}
        if "path" in self._request.asked or paths <= {settings.path}:
            return hosts
        return await inspect_hosts(self._name, replace(settings, path=paths.pop()))

    async def resumed(self) -> Members:
        assert self._cluster_spec is not None
        self.progress = Progress("writes the archive", total_bytes=0)
        self.source = await open_source(self._cluster_spec, self._tasks)
        return Members(self.source, encode_settings(self._cluster_spec.settings).decode())

    async def keep(self, claim: Claim) -> None:
        assert self.source is not None
        actors, link = self.source.actors, self._next_link(claim)
        ids = [id for id, said in (await actors.statuses()).items() if _is_serving(said)]
        await asyncio.gather(*(actors.keep_link(id, link) for id in ids))

    async def set_aside(self) -> None:
        await actor_result(self._request.supervisor.halt.remote(), _DIED)
        if self.source is not None:
            await self.source.client.close()
        with contextlib.suppress(MembersMissing):
            if (actors := await find_member_actors(self._name)) is not None:
                await actors.close(actors.ids)
        await kill_members(self._name)
        await set_aside(self._name, self._request.settings.path, {"", *self._uuids})

    # --- new members ------------------------------------------------------------------------------

    def sink(self) -> Scratch:
        parent = data_root(self._request.settings.path) / self._name
        remove_leftovers(parent)
        self._scratch = Scratch(parent)
        return self._scratch

    async def found(self, claim: Claim, *, is_loaded: bool) -> Members:
        import ray

        request, settings = self._request, self._request.settings
        seed = InitialState(None, EMPTY, self._next_link(claim))
        if is_loaded:
            assert self._scratch is not None
            chosen = {name: getattr(settings, name) for name in request.asked}
            if "transport" in chosen:
                chosen["raft"] = settings.raft  # each transport has its own timing
            settings = settings_for_restore(self._scratch.settings, chosen)
            now = time.time()
            base, records = self._scratch.replay.continued(now, now - self._scratch.made_at)
            self._pieces = in_pieces(records, LOADED_PIECE_BYTES)
            self.progress = Progress("loads the members", total_bytes=self.progress.total_bytes)
            seed = seed._replace(source=ray.get_runtime_context().current_actor, base=base)
            if settings.state_machine and self._scratch.version < STAMPED_FORMAT:
                seed = seed._replace(has_older_object=True)
        check_protocol(settings.protocol)
        await actor_result(request.supervisor.halt.remote(), _DIED)
        await call_in_thread(kill_programs, self._name)  # they could only wait for earlier members
        uuid = with_run(claim.uuid, claim.run)
        founding = request.supervisor.found.remote(settings, request.timeout_s, uuid, seed)
        self._cluster_spec = await actor_result(founding, _DIED)
        await self.close()
        return await self.resumed()

    async def next_piece(self) -> tuple[bytes, bool]:
        """The next piece for the new members, and whether more follow."""
        assert self._scratch is not None
        piece, has_more = await self._scratch.run(self._pieces.__next__)
        self.progress = self.progress._replace(done_bytes=self.progress.done_bytes + len(piece))
        return piece, has_more

    def _next_link(self, claim: Claim) -> Link:
        import ray

        before, archive = self.link, self._request.archive
        self.link = Link(
            url=claim.url,
            run=claim.run,
            token=claim.token,
            serial=max(claim.serial, before.serial + 1 if before else 0),
            archiver=str(ray.get_runtime_context().get_actor_id()),
            max_lag_s=archive.max_lag or (before.max_lag_s if before else MAX_LAG_S),
        )
        return self.link

    # --- the owner --------------------------------------------------------------------------------

    def is_dead(self, owner: Claim) -> bool:
        """See Hosts. The owner's disks alone show too little: they may be a copy of its volumes."""
        self._owner = owner
        return owner.token == self.own_token or liveness.has_died_here(owner.token)

    def waits(self, owner: Claim) -> None:
        self.progress = Progress(f"waits for its run on {owner.hostname} to end")

    def claimed(self, claim: Claim) -> None:
        self.progress = Progress()
        self.former_urls = {each.url for each in (self._owner, self.link) if each} - {claim.url}
        if self._owner is not None:
            liveness.forget(self._owner.token)
        self._on_claim(claim)

    def reads(self, done_bytes: int, total_bytes: int) -> None:
        self.progress = Progress("reads the archive", done_bytes, total_bytes)


def _is_serving(said: Status) -> bool:
    return said["state"] == "serving" and has_state(said)
