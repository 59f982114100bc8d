"""Starts, restores and stops clusters with all features, on top of `runtime.cluster.lifecycle`."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import os
import warnings
from collections.abc import AsyncIterator, Callable, Collection, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any

from raycons.arguments import check_int
from raycons.errors import ArchiveError, ClusterError, ClusterNotFound, RayconsError
from raycons.features.api.arguments import (
    check_start,
    parse_etcd_argument,
    parse_state_machine,
    restore_overrides,
    settings_of_start,
)
from raycons.features.api.handle import AsyncCluster, open_handles
from raycons.features.api.supervisor import Supervisor
from raycons.features.archive import lifecycle as archives
from raycons.features.archive.lifecycle import FINISH_S
from raycons.features.archive.running.messages import Ending, StartRequest
from raycons.features.archive.settings import ArchiveSettings, check_archive
from raycons.features.autostart import RESOLVER, kill_programs, running_programs
from raycons.features.backups.restoring import restore_file
from raycons.features.backups.saving import Progress
from raycons.features.etcd.hosting.actor import stop_gateways
from raycons.features.etcd.hosting.service import GatewayRequest
from raycons.features.state_machine.attaching import attach
from raycons.features.state_machine.stopping import take_last_snapshot
from raycons.runtime.client.background import background
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.cluster import lifecycle
from raycons.runtime.cluster.joining import Connection, open_connection
from raycons.runtime.cluster.lost_quorum import DataLostWarning
from raycons.runtime.cluster.member_actors import MemberActors
from raycons.runtime.cluster.naming import check_name
from raycons.runtime.cluster.ray_connection.connecting import check_not_in_worker, unwrap_ray_error
from raycons.runtime.cluster.settings import COMPARED, ClusterSettings
from raycons.runtime.cluster.start_notice import is_watched, waits_for
from raycons.runtime.forks import refuse_fork
from raycons.runtime.member.ray_support.lookup import actor_named, call_in_thread
from raycons.runtime.member.ray_support.naming import supervisor_name

if TYPE_CHECKING:
    from raycons.runtime.objects.code.definition import Definition

LOOK_S = 0.3  # between two questions to the supervisor, for a terminal
LIMIT_S = 20.0  # more than `listing.left_open` needs, unless it cannot connect

type Opening = Callable[[], Coroutine[Any, Any, AsyncCluster]]  # call it after joining Ray


def prepare_start(
    caller: str,
    name: str,
    *,
    etcd: object,
    archive: Any,
    machines: int,
    timeout: float,
    state_machine: object = None,
    version: int | None = None,
    client: ClientSettings | None = None,
    **chosen: Any,
) -> tuple[ClusterSettings, Opening]:
    """Check the arguments of `start`, without Ray; `chosen` are those of `settings_of_start`."""
    refuse_fork(caller)
    check_not_in_worker(caller)
    settings, asked = settings_of_start(**chosen, state_machine=state_machine is not None)
    wish = parse_etcd_argument(etcd, settings)
    kept_in = check_archive(archive, settings.protocol)
    timeout, client = check_start(timeout, client)
    machines = check_int("machines", machines, 1)
    check_name(name)
    return settings, partial(
        start_cluster,
        name,
        settings,
        timeout_s=timeout,
        asked=asked,
        client=client,
        machines=machines,
        etcd=wish,
        archive=kept_in,
        definition=parse_state_machine(state_machine, version),
    )


async def start_cluster(
    name: str,
    settings: ClusterSettings,
    *,
    timeout_s: float,
    asked: Collection[str] = COMPARED,
    client: ClientSettings | None = None,
    machines: int = 1,
    etcd: GatewayRequest = None,
    archive: ArchiveSettings | None = None,
    definition: Definition | None = None,
) -> AsyncCluster:
    """Create the cluster `name`, resume it from its stores or its archive, or find it running."""

    async def own(archive: ArchiveSettings, supervisor: Any, timeout_s: float) -> None:
        await archives.start(name, StartRequest(archive, settings, asked, timeout_s, supervisor))

    configure = partial(_serve_etcd, name, etcd)
    async with _following_supervisor(name):
        connection = await lifecycle.start(
            name,
            settings,
            Supervisor,
            configure,
            timeout_s=timeout_s,
            asked=asked,
            client=client,
            machines=machines,
            prepare=None if archive is None else partial(own, archive),
        )
        try:
            # A cluster keeps its archive, and its members serve only once it owns that again.
            if archive is None and (link := await archives.link_of(connection.client)) is not None:
                found = await lifecycle.supervisor_with_hosts(
                    name, settings, Supervisor, 1, timeout_s
                )
                await own(ArchiveSettings(link.url), found, timeout_s)
                await connection.client.close()  # the archive may have replaced these members
                connection = await open_connection(name, client, timeout_s=timeout_s)
            await connection.wait_for_all_operations(timeout_s)
            if definition is not None:
                replace_log = partial(archives.replace_log, name, timeout_s)
                await attach(connection, definition, timeout_s, replace_log)
        except BaseException:
            connection.client.drop()
            raise
    return AsyncCluster._of(connection)


@contextlib.asynccontextmanager
async def _following_supervisor(name: str) -> AsyncIterator[None]:
    """If a terminal shows the start, pass on what the supervisor waits for."""
    waits_for(name, "Ray to start its supervisor")
    following = asyncio.create_task(_follow_supervisor(name)) if is_watched(name) else None
    try:
        yield
    finally:
        if following is not None:
            following.cancel()


async def _follow_supervisor(name: str) -> None:
    import ray

    supervisor, before = None, ""
    while True:
        await asyncio.sleep(LOOK_S)
        try:
            if supervisor is None:
                supervisor = await call_in_thread(actor_named, supervisor_name(name))
                if supervisor is None:
                    continue
            if (now := await supervisor.waits_for.remote()) != before:
                waits_for(name, before := now)
        except RayconsError, ray.exceptions.RayError:
            supervisor = None  # the start itself will say why


def prepare_restore(
    caller: str,
    file: str | os.PathLike[str],
    name: str | None,
    *,
    machines: int,
    timeout: float,
    progress: Progress | None,
    **overrides: Any,
) -> Opening:
    """Check the arguments of `restore`, without Ray; `file` may also be an archive."""
    refuse_fork(caller)
    check_not_in_worker(caller)
    chosen = restore_overrides(name, **overrides)
    timeout_s, _ = check_start(timeout, None)
    machines = check_int("machines", machines, 1)

    async def restore() -> Connection:
        async with archives.as_backup(file, name, chosen.get("path"), progress) as backup:
            return await restore_file(
                backup,
                name,
                chosen,
                Supervisor,
                machines=machines,
                timeout_s=timeout_s,
                progress=progress,
            )

    async def open_restored() -> AsyncCluster:
        return AsyncCluster._of(await lifecycle.shutdown_ray_on_failure(restore()))

    return open_restored


def stop_without_ray(name: str, *, destroy: bool, path: str | None, archive: str | None) -> bool:
    """As `lifecycle.stop_without_ray`, and with `destroy` also for the archive."""
    link = archives.local_link(name, path) if destroy else None
    try:
        if not lifecycle.stop_without_ray(name, destroy=destroy, path=path):
            return False
    except ClusterNotFound:
        if not background().run(archives.destroy(name, archive, None, has_ray=False)):
            raise
    else:
        if link is not None or archive is not None:
            background().run(archives.destroy(name, archive, link, has_ray=False))
    return True


async def stop_cluster(
    name: str,
    *,
    destroy: bool,
    path: str | None,
    timeout_s: float = 600.0,
    archive: str | None = None,
) -> None:
    """Close this process's handles, and end all actors of the cluster; see `lifecycle.stop`."""
    link, ending, abandoned = None, Ending(), ""

    async def before_supervisor(name: str) -> None:
        nonlocal link, abandoned
        for handle in open_handles(name):
            await handle.close()
        if destroy:
            link = await archives.stored_link(name, path)
            abandoned = await finish_transactions(name, timeout_s / 2)

    async def before_members(name: str, members: MemberActors | None) -> None:
        nonlocal ending
        await call_in_thread(kill_programs, name)
        await stop_gateways(name)
        if members is not None and members.cluster_spec.settings.state_machine and not destroy:
            await take_last_snapshot(members, timeout_s / 4)
        ending = await archives.finish(name, 0 if destroy else min(FINISH_S, timeout_s / 2))

    features = lifecycle.StopHooks(before_supervisor, before_members)
    try:
        lost = await lifecycle.stop(name, features, destroy=destroy, path=path, timeout_s=timeout_s)
    except ClusterNotFound:
        if not await archives.destroy(name, archive, None, has_ray=True):
            raise
        return
    if destroy:
        try:
            await archives.destroy(name, archive, link, has_ray=True)
        finally:
            if abandoned:
                warnings.warn(abandoned, RuntimeWarning, stacklevel=2)
    elif ending.is_superseded:
        warnings.warn(ending.blocked_reason, stacklevel=2)
    elif ending.blocked_reason:
        advice = lost or "Only its disks have them: keep the disks, and restart it from them"
        raise ArchiveError(
            f"cluster {name!r} has stopped, but its archive lacks the last writes: "
            f"{ending.blocked_reason}. {advice}"
        )
    if lost:
        warnings.warn(lost, DataLostWarning, stacklevel=2)


async def _serve_etcd(name: str, wish: GatewayRequest, supervisor: Any, timeout_s: float) -> None:
    """Wait until the gateways for etcd's protocol are as wished; see `GatewayService.serve`."""
    import ray

    waits_for(name, "its gateways for etcd's protocol" if wish else "a connection to its members")
    try:
        await supervisor.serve_etcd.remote(wish, timeout_s)
    except ray.exceptions.RayTaskError as error:
        raise unwrap_ray_error(error) from None
    except ray.exceptions.RayError as error:
        if wish is not None:
            what = "the supervisor died while updating the gateways; start the cluster again"
            raise ClusterError(f"{what}: {error}") from error


async def finish_transactions(name: str, timeout_s: float) -> str:
    """Finish what can be finished; returns a note on the transactions that remain open, or ""."""
    if RESOLVER not in await call_in_thread(running_programs, name):
        return ""  # the first transaction starts it
    # Transactions are built on this package, and only the clusters that use them load them.
    listing = importlib.import_module("raycons.features.transactions.listing")
    try:
        async with asyncio.timeout(min(timeout_s, LIMIT_S)):
            left = [*map(listing.describe, await listing.left_open(name))]
    except TimeoutError, RayconsError:  # a broken cluster must stop, too
        return ""
    if not left:
        return ""
    return (
        f"cluster {name!r} was destroyed before every database had confirmed the end of these "
        "transactions. If pg_prepared_xacts still lists a part, it holds its locks until you end "
        "it with COMMIT PREPARED if the decision is commit, or with ROLLBACK PREPARED if it is "
        "abort or none yet:\n  " + "\n  ".join(left)
    )
