"""Starts and stops clusters. `features.api.lifecycle` adds the features' parts, and the handle.

start     ask the supervisor, which creates, resumes, or finds the cluster
stop      end the supervisor, the features' actors, then the members; perhaps delete their stores
"""

import asyncio
import contextlib
import logging
import os
import warnings
from collections.abc import Awaitable, Callable, Collection, Coroutine
from typing import Any, NamedTuple

from msgspec.structs import replace

from raycons.config import ADAPTIVE_WINDOW, SMALL_WINDOW
from raycons.errors import (
    ClusterError,
    ClusterExists,
    ClusterHeld,
    ClusterNotFound,
    MembersMissing,
    RayconsError,
)
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster import store_holders
from raycons.runtime.cluster.deadline import MARGIN_S, with_deadline
from raycons.runtime.cluster.host_count import (
    NO_PERSISTENCE_WARNING,
    wait_for_machines,
    warn_of_shared_hosts,
)
from raycons.runtime.cluster.hosts import (
    destroy_everywhere,
    destroy_here,
    inspect_hosts,
    install_raycons,
)
from raycons.runtime.cluster.joining import Connection, not_found_error
from raycons.runtime.cluster.listing import local_cluster
from raycons.runtime.cluster.lost_quorum import check_stop_keeps_data, lost_by_stop_note
from raycons.runtime.cluster.markers import read_marker
from raycons.runtime.cluster.member_actors import (
    CALLS,
    PAUSE_S,
    ClusterSpec,
    MemberActors,
    end_actor,
    find_member_actors,
    kill_members,
)
from raycons.runtime.cluster.naming import check_name, running_clusters
from raycons.runtime.cluster.ray_connection.connecting import (
    actor_result,
    join_ray,
    shutdown_unused_ray,
    unwrap_ray_error,
)
from raycons.runtime.cluster.ray_connection.nodes import run_on_head
from raycons.runtime.cluster.ray_connection.shipping import lacks_raycons, worker_runtime_env
from raycons.runtime.cluster.settings import COMPARED, ClusterSettings
from raycons.runtime.cluster.supervision.initial_state import InitialState
from raycons.runtime.cluster.supervision.opening import free_stores
from raycons.runtime.member.ray_support.lookup import (
    actor_named,
    call_in_thread,
)
from raycons.runtime.member.ray_support.naming import supervisor_name
from raycons.runtime.member.ray_support.rediscovery import REPLY_TIMEOUT_S
from raycons.runtime.member.ray_support.releases import check_release
from raycons.runtime.store.host import default_root, expanded

log = logging.getLogger(__name__)


_WINDOW_OF_0_10 = f"raft.max_inflight_messages is {SMALL_WINDOW}, asked for {ADAPTIVE_WINDOW}"
NOTES_S = 1.0  # how long a start waits for the supervisor's warnings
HALT_S = 30.0  # a supervisor finishes a change in progress first


Configure = Callable[[Any, float], Awaitable[None]]  # gets the supervisor, and the seconds left


class StopHooks(NamedTuple):
    """What the features do during a stop; each gets the cluster's name."""

    before_supervisor: Callable[[str], Awaitable[None]]
    before_members: Callable[[str, MemberActors | None], Awaitable[None]]


async def start(
    name: str,
    settings: ClusterSettings,
    supervisor_class: type,
    configure: Configure,
    *,
    timeout_s: float,
    asked: Collection[str] = COMPARED,
    client: ClientSettings | None = None,
    machines: int = 1,
    prepare: Configure | None = None,
) -> Connection:
    """Create the cluster `name`, resume it from its stores, or find it running.

    `asked` names the settings that the user chose; an existing cluster keeps its own values for the
    others. A new one is created only when Ray has `machines` hosts. `configure` runs once
    the cluster has a leader; `prepare` before anything else, for as long as it takes. Raises
    ClusterExists, MembersMissing, ClusterError.
    """
    import ray

    async def attempt() -> Connection:
        if prepare is not None:
            supervisor = await supervisor_with_hosts(
                name, settings, supervisor_class, machines, timeout_s
            )
            await prepare(supervisor, timeout_s)
        clock = asyncio.get_running_loop().time
        deadline = clock() + timeout_s
        silent = "Ray or the cluster's supervisor is not responding"
        async with with_deadline(
            timeout_s, f"cluster {name!r} did not start: {silent}", ClusterError, MARGIN_S
        ):
            await wait_for_machines(name, settings, machines, timeout_s)
            supervisor = await _supported_supervisor(name, supervisor_class)
            if prepare is None:  # an archive brings the data to any home
                await _check_own_home(name, settings, supervisor)
            cluster_spec = await _start(supervisor, settings, deadline, asked)
            await configure(supervisor, deadline - clock())
            if settings.path is None and settings.storage == "disk":
                await _warn_of_other_root(name, supervisor)
            connection = await Connection.open(cluster_spec, client, timeout_s=deadline - clock())
            try:
                await warn_of_shared_hosts(connection.cluster_spec, connection.client)
                await _emit_warnings(supervisor, connection.client)
            except BaseException:
                connection.client.drop()
                raise
            return connection

    try:
        return await shutdown_ray_on_failure(with_raycons(attempt))
    except ClusterHeld as held:
        if ray.is_initialized():
            raise
        # Another program on this host was faster to start it.
        try:
            await asyncio.to_thread(join_ray, name, settings.path)
        except ClusterNotFound:
            raise held from None
    return await with_raycons(attempt)


async def shutdown_ray_on_failure[T](starting: Coroutine[Any, Any, T]) -> T:
    """The result of `starting`; if it fails, no Ray goes on that was started for it."""
    try:
        return await starting
    except RayconsError:
        await asyncio.to_thread(shutdown_unused_ray)
        raise


async def with_raycons[T](attempt: Callable[[], Awaitable[T]]) -> T:
    """The result of `attempt`, in a Ray whose workers may lack raycons at first."""
    try:
        return await attempt()
    except ClusterError as error:
        if not lacks_raycons(error):
            raise
    await install_raycons()
    return await attempt()


async def restore(
    name: str,
    settings: ClusterSettings,
    seed: InitialState,
    supervisor_class: type,
    *,
    timeout_s: float,
    machines: int,
) -> Connection:
    """Create the cluster `name` with the state of a backup.

    `timeout_s` is for the hosts, and for a leader once the state is loaded. Raises ClusterExists,
    MembersMissing, ClusterError.
    """
    supervisor = await supervisor_with_hosts(name, settings, supervisor_class, machines, timeout_s)
    died = "the supervisor died while restoring the cluster; restore it again"
    cluster_spec = await actor_result(supervisor.restore.remote(settings, timeout_s, seed), died)
    return await Connection.open(cluster_spec, None, timeout_s=timeout_s)


async def supervisor_with_hosts(
    name: str, settings: ClusterSettings, kind: type, machines: int, timeout_s: float
) -> Any:
    """The cluster's supervisor, once Ray has `machines` hosts."""
    silent = f"cluster {name!r} was not restored or started: Ray is not responding"
    async with with_deadline(timeout_s, silent, ClusterError, MARGIN_S):
        await wait_for_machines(name, settings, machines, timeout_s)
        return await _supported_supervisor(name, kind)


async def _supported_supervisor(name: str, kind: type) -> Any:
    """Start the supervisor unless it runs. Raises ProtocolMismatch if its release is too old."""
    import ray

    def version(_: object) -> str:  # defined in a function, so that Ray pickles it as a whole
        import raycons

        return raycons.__version__

    actor_name = supervisor_name(check_name(name))
    supervisor = await call_in_thread(
        lambda: run_on_head(kind, actor_name, name, worker_runtime_env())
    )
    with contextlib.suppress(ray.exceptions.RayError):  # the next call reports it
        check_release(name, "the supervisor", await supervisor.__ray_call__.remote(version))
    return supervisor


async def _start(
    supervisor: Any, settings: ClusterSettings, deadline: float, asked: Collection[str]
) -> ClusterSpec:
    import ray

    clock, calls = asyncio.get_running_loop().time, 0
    while True:
        try:
            spec: ClusterSpec = await supervisor.start.remote(settings, deadline - clock(), asked)
            return spec
        except ray.exceptions.RayTaskError as error:
            if _WINDOW_OF_0_10 not in str(error.cause):
                raise unwrap_ray_error(error) from None
            # During a rolling upgrade, a supervisor of 0.10.0 compares with its own default.
            raft = replace(settings.raft, max_inflight_messages=SMALL_WINDOW)
            settings = replace(settings, raft=raft)
        except ray.exceptions.RayError as error:
            calls += 1
            if calls == CALLS or not isinstance(error, ray.exceptions.ActorUnavailableError):
                what = "the supervisor died while starting the cluster"
                raise ClusterError(f"{what}: {error}") from error
            # Ask again: if the lost call did start the cluster, this one finds it running.
            await asyncio.sleep(PAUSE_S)


async def _emit_warnings(supervisor: Any, client: AsyncClient) -> None:
    """Issue the warnings that the supervisor collected at the start, such as slow disks."""
    import ray

    with contextlib.suppress(TimeoutError, ray.exceptions.RayError):
        for note in await asyncio.wait_for(supervisor.notes.remote(), NOTES_S):
            if note != NO_PERSISTENCE_WARNING or not client.has_archive:  # that outlives Ray
                warnings.warn(note, stacklevel=3)


async def _check_own_home(name: str, settings: ClusterSettings, supervisor: Any) -> None:
    """Raise ClusterExists if this process's data root has the cluster, and Ray's hosts don't.

    Members keep their data in the RAYCONS_HOME of Ray's nodes. If Ray was already running, that can
    be another one than the program's, in which it has used the cluster before. The hosts may have
    another cluster of the name, unless the program has chosen its root.
    """
    if settings.path is not None or settings.storage != "disk":
        return
    has_folder = await asyncio.to_thread(os.path.isdir, default_root() / name)
    if not has_folder or await _has_same_home(supervisor):
        return
    own = await asyncio.to_thread(local_cluster, name)
    if own is None:
        return
    hosts, marker = await inspect_hosts(name, settings), read_marker(name)
    if any(host.silent for host in hosts):  # the supervisor then creates nothing
        return
    theirs = {each.uuid for host in hosts for each in (host.marker, *host.stores) if each}
    is_chosen = bool(os.environ.get("RAYCONS_HOME"))
    if not theirs or (is_chosen and marker is not None and marker.uuid not in theirs):
        roots = ", ".join(sorted({host.root for host in hosts}))
        raise ClusterExists(
            f"cluster {name!r} has its data in {own.root}, but the Ray that is already running "
            f"keeps its data in {roots}: start Ray with RAYCONS_HOME={default_root()}, or use "
            "another name; nothing was changed"
        )


async def _has_same_home(supervisor: Any) -> bool:
    """The usual case, which is much faster to check than the hosts."""
    import ray

    def home(_: object) -> str:  # defined in a function, so that Ray pickles it as a whole
        return os.environ.get("RAYCONS_HOME") or os.path.expanduser("~")

    with contextlib.suppress(ray.exceptions.RayError):
        return bool(await supervisor.__ray_call__.remote(home) == home(None))
    return False


async def _warn_of_other_root(name: str, supervisor: Any) -> None:
    """Warn if this process has a RAYCONS_HOME, but Ray's nodes keep the data in another one."""
    import ray

    if (ours := os.environ.get("RAYCONS_HOME")) is None:
        return
    with contextlib.suppress(TimeoutError, ray.exceptions.RayError):
        theirs = await asyncio.wait_for(supervisor.default_root.remote(), NOTES_S)
        if theirs != str(expanded(ours).absolute()):
            warnings.warn(
                f"RAYCONS_HOME={ours} is not used: Ray was already running, and the data of "
                f"cluster {name!r} is in {theirs}; set it where Ray is started, or call "
                "start(path=...)",
                stacklevel=3,
            )


def stop_without_ray(name: str, *, destroy: bool, path: str | None) -> bool:
    """Join the running Ray. If there is none, stop and destroy what is here, and return True.

    Raises ClusterNotFound if there is nothing; ClusterHeld if another Ray runs the cluster;
    ClusterError if other hosts have data of it, because only Ray can reach them.
    """
    try:
        join_ray(name, path)
    except ClusterNotFound:
        found = local_cluster(name, path)
        if found is None:
            raise ClusterNotFound(
                f"this host holds no cluster {name!r}, and Ray is not running here; set "
                "RAY_ADDRESS to stop one that runs elsewhere"
            ) from None
    else:
        return False
    if found.holder is not None and not found.holder.orphaned:
        raise store_holders.cluster_held_error(name, "this host", found.holder)
    if destroy and found.others:
        raise ClusterError(
            f"cluster {name!r} is stopped, and {found.others} other host(s) also hold its data: "
            "start Ray on all of them, join it, and then destroy the cluster; nothing was removed"
        )
    if destroy:
        destroy_here(name, str(found.root), "")
    return True


async def stop(
    name: str, features: StopHooks, *, destroy: bool, path: str | None, timeout_s: float
) -> str:
    """End the cluster's actors once everything is on disk; with `destroy`, delete its stores.

    Returns a note on data that should have been kept, but has ended with its members; usually "".

    Raises ClusterNotFound if there is nothing to stop or destroy, ClusterHeld if another Ray runs
    the cluster, Unavailable if Ray does not answer, ClusterError if it takes longer than
    `timeout_s`.
    """
    check_name(name)
    late = f"cluster {name!r} was not stopped completely; Ray's head may be down: stop it again"
    async with with_deadline(timeout_s, late, ClusterError):
        return await _stop(name, features, destroy=destroy, path=path)


async def _stop(name: str, features: StopHooks, *, destroy: bool, path: str | None) -> str:
    await call_in_thread(running_clusters)  # raises if Ray does not answer; then end nothing
    if not destroy and (members := await _responsive_members(name)) is not None:
        check_stop_keeps_data(members.cluster_spec, await members.statuses())
    await features.before_supervisor(name)
    supervisor = await call_in_thread(actor_named, supervisor_name(name))
    if ran := supervisor is not None:  # first, or it would restore the members that end next
        await end_actor(supervisor, supervisor.halt, HALT_S)
    actors, lost = await _responsive_members(name), ""
    await features.before_members(name, actors)
    if actors is not None:
        ran = True
        path = path if path is not None else actors.cluster_spec.settings.path
        await actors.refresh()
        if not destroy:
            lost = lost_by_stop_note(name, await actors.statuses())
        await actors.close(actors.ids)
    ran = await kill_members(name) or ran
    if destroy or actors is None:
        for place in {path} if path is not None else await data_roots(name):
            found = actors is None and await _has_data_left(name, place)
            if destroy:
                removed = await destroy_everywhere(name, place)
                log.info("event=cluster-destroyed name=%s removed=%d", name, len(removed))
                found = bool(removed)
            ran = ran or found
    if not ran:
        raise await not_found_error(name, "No host has any of its data, either")
    return lost


async def _responsive_members(name: str) -> MemberActors | None:
    """The members that serve under `name`; None if there are none, or none answers in time."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + REPLY_TIMEOUT_S
    while True:
        try:
            return await find_member_actors(name)
        except MembersMissing:
            if clock() >= deadline:
                return None
        await asyncio.sleep(PAUSE_S)


async def data_roots(name: str) -> set[str | None]:
    """The data roots that the hosts remember for `name`, or the default one."""
    hosts = await inspect_hosts(name, ClusterSettings())
    return {host.marker.path for host in hosts if host.marker is not None} or {None}


async def _has_data_left(name: str, path: str | None) -> bool:
    """Whether hosts have data or markers of the cluster, once orphans have released it.

    Raises ClusterHeld if another Ray runs it.
    """
    settings = ClusterSettings(path=path)
    hosts = await inspect_hosts(name, settings)
    await free_stores(name, settings, hosts)
    return any(host.stores or host.marker for host in hosts)
