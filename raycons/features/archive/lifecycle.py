"""What `start`, `stop` and the end of a program ask of a cluster's archiver."""

import asyncio
import contextlib
import os
import sys
import tempfile
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec

from raycons.errors import ArchiveError, ClusterError, MembersMissing, Unavailable
from raycons.features.archive.credentials import secrets_for
from raycons.features.archive.progress import ProgressDisplay
from raycons.features.archive.running.actor import archiver_name, run_archiver
from raycons.features.archive.running.messages import Ending, StartRequest
from raycons.features.archive.settings import address, check_outlives_ray, is_archive
from raycons.features.buckets.addresses import is_in_cloud
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.hosts import inspect_hosts, on_every_node
from raycons.runtime.cluster.lifecycle import data_roots
from raycons.runtime.cluster.markers import data_root, recorded_root
from raycons.runtime.cluster.member_actors import (
    CALLS,
    PAUSE_S,
    find_member_actors,
)
from raycons.runtime.cluster.ray_connection.connecting import is_head_lost, unwrap_ray_error
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.exit_hooks import after_all_other_work
from raycons.runtime.member.ray_support.lookup import (
    actor_named,
    call_in_thread,
    ray_connection_id,
    started_ray_here,
)
from raycons.runtime.member.ray_support.rediscovery import REST_S
from raycons.runtime.member.serving.archiving import Link
from raycons.runtime.ray_internals.process import session_directory
from raycons.runtime.store import directory
from raycons.runtime.store.host import make_directory

LOOK_S = 0.2  # between two looks at the progress of a start
INSPECT_S = 5.0
STATUS_S = 1.0
FINISH_S = 30.0  # for the last entries at an orderly end
MARGIN_S = 10.0  # for an archiver that applies that limit itself

# The clusters with an archive that this program has started: its process, its Ray, the archiver.
_started: dict[str, tuple[int, bytes, Any]] = {}


async def start(name: str, request: StartRequest) -> None:
    """Create, resume or continue the cluster, and say which on stderr; see `core.takeover`."""
    import ray

    if directory := session_directory():  # None with Ray Client
        check_outlives_ray(request.archive.url, directory)
    archiver = await call_in_thread(run_archiver, name)
    try:
        await _offer_credentials(name, request.archive.url)
        with ProgressDisplay(name) as display:
            starting = asyncio.ensure_future(_ask_archiver(name, "start", request))
            try:
                while not (await asyncio.wait([starting], timeout=LOOK_S))[0]:
                    with contextlib.suppress(TimeoutError, ray.exceptions.RayError):
                        display.show(await asyncio.wait_for(archiver.progress.remote(), LOOK_S))
            finally:
                starting.cancel()
        done = starting.result()
    except ClusterError:
        # The next start gets another process, with the credentials that are set by then.
        with contextlib.suppress(ray.exceptions.RayError):
            if await archiver.is_idle.remote():
                ray.kill(archiver, no_restart=True)
        raise
    if done:
        display.say(done)
    _started[name] = os.getpid(), ray_connection_id(), await call_in_thread(run_archiver, name)
    after_all_other_work(_end_of_program)  # so the locks that it releases are free in the archive


async def _offer_credentials(name: str, url: str) -> None:
    """Give the archiver this program's keys for the bucket, in case its own have expired."""
    import ray

    if not is_in_cloud(url):
        return
    of_job = await call_in_thread(lambda: ray.get_runtime_context().runtime_env.get("env_vars"))
    credentials = secrets_for(url, of_job or {})
    if not credentials and ray_connection_id():
        credentials = secrets_for(url, os.environ)  # those of a Ray Client stay on its host
    if credentials:
        await _ask_archiver(name, "offer", credentials)


async def _ask_archiver(name: str, method: str, *arguments: Any) -> Any:
    async def call() -> Any:
        return await getattr(await call_in_thread(run_archiver, name), method).remote(*arguments)

    return await _called(name, call)


async def _called[T](name: str, call: Callable[[], Awaitable[T]]) -> T:
    """The result of a call of an actor, which is repeated if the actor's process ends."""
    import ray

    for left in reversed(range(CALLS)):
        try:
            return await call()
        except ray.exceptions.RayTaskError as error:
            raise unwrap_ray_error(error) from None
        except ray.exceptions.RayError as error:
            if not left or getattr(error, "actor_init_failed", False):
                raise ClusterError(f"an actor of cluster {name!r} died: {error}") from error
        await asyncio.sleep(3 * PAUSE_S)
    raise AssertionError("unreachable")


async def link_of(client: AsyncClient) -> Link | None:
    """The link of a running cluster to its archive, as any of its members has it."""
    said: dict[str, Any] = {}
    with contextlib.suppress(Unavailable):  # the handle's first call will say why
        said = await client.inspect(0, timeout_s=INSPECT_S)
        if client.has_archive and not said.get("archive"):  # that member is new
            said = await client.inspect(timeout_s=INSPECT_S)
    return msgspec.convert(said["archive"], Link) if said.get("archive") else None


@contextlib.asynccontextmanager
async def as_backup(
    source: str | os.PathLike[str],
    name: str | None,
    path: str | None,
    progress: Callable[[int, int], None] | None,
) -> AsyncIterator[Path]:
    """The file `source`; or, if that is an archive, a file below `path` with its state."""
    if not is_archive(source):
        yield Path(source)
        return
    from raycons.features.archive.copying import write_backup

    root = data_root(path)  # /tmp may be small, or in memory
    await asyncio.to_thread(make_directory, root)
    with tempfile.TemporaryDirectory(prefix=".copy-", dir=root) as scratch:
        file = Path(scratch, "backup")
        await write_backup(address(source), file, name, progress or (lambda done, total: None))
        yield file


async def replace_log(name: str, timeout_s: float) -> None:
    """If the cluster has an archive, replace its log by a snapshot. Raises ArchiveError."""
    if (archiver := await call_in_thread(actor_named, archiver_name(name))) is not None:
        blocked_reason, _ = await _called(name, lambda: archiver.snapshot.remote(timeout_s))
        if blocked_reason:
            raise ArchiveError(f"the archive of {name!r} has no new snapshot: {blocked_reason}")


# --- ends -----------------------------------------------------------------------------------------


async def finish(name: str, timeout_s: float) -> Ending:
    """Archive the last entries, and end the archiver."""
    import ray

    _started.pop(name, None)
    archiver = await call_in_thread(actor_named, archiver_name(name))
    if archiver is None:
        statuses = await _statuses(name) if timeout_s else []
        is_serving = any(said.get("archive_state") == "serving" for said in statuses)
        return Ending("it had no archiver" if is_serving else "")
    try:
        finishing = _called(name, lambda: archiver.finish.remote(timeout_s))
        return Ending(*await asyncio.wait_for(finishing, timeout_s + MARGIN_S))
    except TimeoutError, ClusterError:
        return Ending("its archiver is not responding")
    finally:
        ray.kill(archiver, no_restart=True)


def _end_of_program() -> None:
    """Lose nothing if this program's Ray ends with it, or is deleted as soon as it has ended."""
    import ray

    for name, (process, joined, archiver) in _started.items():
        if process != os.getpid() or not ray.is_initialized() or joined != ray_connection_id():
            continue
        if is_head_lost():
            continue  # and with it the archiver; a call would wait for both
        call = archiver.finish if started_ray_here() else archiver.sync
        try:  # in this thread: pools accept no more work now
            blocked_reason, _ = ray.get(call.remote(FINISH_S), timeout=FINISH_S + MARGIN_S)
        except ray.exceptions.ActorDiedError:
            continue  # another program has stopped the cluster
        except ray.exceptions.RayError:
            blocked_reason = "its archiver is not responding"
        if blocked_reason:
            sys.stderr.write(
                f"raycons: the archive of {name!r} lacks the last writes: {blocked_reason}\n"
            )


# --- destruction ----------------------------------------------------------------------------------


def local_link(name: str, path: str | None) -> Link | None:
    """The newest link beside the cluster's stores on this host."""
    found = directory.find(recorded_root(name, path), name)
    return _newest(_link_reader()([str(each.path) for each in found], ""))


async def stored_link(name: str, path: str | None) -> Link | None:
    """The newest link beside the stores on all hosts, of a cluster that is to be destroyed."""
    statuses = await _statuses(name)  # members in memory have no files
    if link := _newest([msgspec.json.encode(said.get("archive")) for said in statuses]):
        return link
    if statuses and await call_in_thread(actor_named, archiver_name(name)) is None:
        return None
    stores = [
        store.path
        for place in ({path} if path is not None else await data_roots(name))
        for host in await inspect_hosts(name, ClusterSettings(path=place))
        for store in host.stores
    ]
    answers = await on_every_node(_link_reader(), (stores,)) if stores else {}
    return _newest([stored for answer in answers.values() for stored in answer or ()])


async def _statuses(name: str) -> list[dict[str, Any]]:
    """What the members say that serve, and answer soon."""
    with contextlib.suppress(MembersMissing):
        if (actors := await find_member_actors(name, REST_S)) is not None:
            statuses = await actors.statuses(STATUS_S)
            return [said for said in statuses.values() if said["state"] == "serving"]
    return []


def _link_reader() -> Callable[[list[str], str], list[bytes]]:
    """A task that reads the links beside stores, also on a host with an earlier release."""
    name = directory.LINK

    def read(stores: list[str], node: str) -> list[bytes]:  # in a function: pickled as a whole
        files = (Path(store, name) for store in stores)
        return [file.read_bytes() for file in files if os.access(file, os.R_OK)]

    return read


def _newest(stored: list[bytes]) -> Link | None:
    links = []
    for each in stored:
        with contextlib.suppress(msgspec.MsgspecError):
            links.append(msgspec.json.decode(each, type=Link))
    return max(links, key=lambda link: link.serial, default=None)


async def destroy(name: str, url: str | None, link: Link | None, *, has_ray: bool) -> bool:
    """Destroy the archive at `url`, or else that of the disks with `link`; False if none is.

    Raises ArchiveError.
    """
    url = url or (link.url if link is not None else None)
    if url is None:
        return False
    token = link.token if link is not None and link.url == url else None
    try:
        if has_ray:
            await _offer_credentials(name, url)
            is_destroyed = bool(await _ask_archiver(name, "destroy", url, token, 2 * FINISH_S))
        else:
            from raycons.features.archive.running.destruction import destroy_archive

            is_destroyed = await destroy_archive(name, url, token, 2 * FINISH_S)
    except ArchiveError as error:
        raise type(error)(
            f"cluster {name!r} no longer has any disks, but its archive was not destroyed: "
            f"{error}. Destroy it again, with archive={url!r}"
        ) from None
    finally:
        if has_ray:
            await finish(name, 0.0)
    if token is not None and not is_destroyed:
        warnings.warn(
            f"the archive {url} is kept: it no longer belongs to these disks", stacklevel=2
        )
    return is_destroyed
