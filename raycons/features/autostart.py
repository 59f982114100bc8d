"""Programs that start again with their cluster, as durable actors do.

    raycons/revive/NAME    a pickled function without arguments

When a cluster resumes, possibly in a new Ray, its supervisor runs each of these functions: those of
raycons itself at once, and those with code of users in Ray tasks, which take a second to start. It
tries again those that fail, because a host with their modules may join later.

A function names its cluster. If the cluster was restored from a backup under another name, that is
still the old one, where the function must start nothing: see `PAUSED` and `load_starter`.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable
from functools import partial
from typing import Any

from raycons.errors import PythonMismatch, RayconsError, Unavailable
from raycons.features.kv.entries import Entry
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.names import quoted, unquoted
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.hosts import install_raycons
from raycons.runtime.cluster.member_actors import MemberActors
from raycons.runtime.cluster.ray_connection.shipping import lacks_raycons, worker_runtime_env
from raycons.runtime.cluster.supervision.service import Service
from raycons.runtime.forks import refuse_fork, without_ray
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.serialization.pickles import dumps, loads
from raycons.runtime.transport.tasks import report_death
from raycons.util.backoff import doubled

log = logging.getLogger(__name__)

ROOT = "raycons/revive/"
OWN = "raycons/"  # begins the names of raycons' own programs
RESOLVER = OWN + "transactions"  # see `raycons.features.transactions.resolver`
NAMESPACE = "raycons-programs"  # in Ray
# Follows the pickle in a copy of another cluster. The program then starts at its first use, which
# stores the function again.
PAUSED = b" paused"
FIRST_RETRY_S = 1.0  # after programs have not started; doubles
LAST_RETRY_S = 300.0


def ray_name(cluster: str, program: str, version: int) -> str:
    """The name in Ray of the actor that runs this version of a program.

    >>> ray_name("prod", "a/b", 3)
    'prod/a%2Fb/3'
    """
    return f"{cluster}/{quoted(program)}/{version}"


def running_programs(cluster: str) -> dict[str, list[int]]:
    """The programs whose actors run, or are being started, with their versions. May block."""
    import ray

    found: dict[str, list[int]] = {}
    for named in ray.util.list_named_actors(all_namespaces=True):
        if named["namespace"] == NAMESPACE and named["name"].startswith(f"{cluster}/"):
            _, program, version = named["name"].split("/")
            found.setdefault(unquoted(program), []).append(int(version))
    return found


def kill_program(cluster: str, program: str, *, before: float = math.inf) -> None:
    """End the actors of a program for good, of all versions before this one. May block."""
    import ray

    for version in running_programs(cluster).get(program, []):
        if version < before:
            with contextlib.suppress(ValueError):  # it has ended
                name = ray_name(cluster, program, version)
                ray.kill(ray.get_actor(name, namespace=NAMESPACE))


def kill_programs(cluster: str) -> None:
    """End all programs of a cluster that is stopped: they could only wait for it. May block."""
    for program in running_programs(cluster):
        kill_program(cluster, program)


def program_key(name: str) -> bytes:
    """The key with the function of the program `name`."""
    return (ROOT + quoted(name)).encode()


async def start_program(client: AsyncClient, name: str, run: partial[None], what: str) -> None:
    """Run a program of raycons itself now, and again whenever its cluster resumes.

    The argument of `run` is the name of the cluster; `what` is the user's call that needs it.
    Raises Unavailable if Ray does not start it.
    """
    kv: AsyncKv[bytes] = AsyncKv(client, "bytes")
    stored = dumps(run)
    if await kv.get(program_key(name)) != stored:
        refuse_fork(what)
        await kv.put(program_key(name), stored)
    elif without_ray():
        return  # another process has started it, and Ray restarts it
    try:
        await call_in_thread(run)
    except Exception as error:  # Ray has no common class for them
        if not lacks_raycons(error):
            raise Unavailable(f"Ray did not start {name!r} for {what}: {error}") from error
        await install_raycons()
        await call_in_thread(run)


def run_actor(
    name: str,
    kind: type,
    cluster: str,
    env_vars: dict[str, str] | None = None,
    version: int = 0,
    arguments: tuple[Any, ...] = (),
) -> Any:
    """The actor of a program of raycons itself, which is started unless it runs. May block."""
    import ray

    runtime_env = (worker_runtime_env() or {}) | ({"env_vars": env_vars} if env_vars else {})
    actor: Any = ray.remote(kind).options(
        name=ray_name(cluster, name, version),
        namespace=NAMESPACE,
        get_if_exists=True,
        lifetime="detached",
        max_restarts=-1,
        num_cpus=0,
        runtime_env=runtime_env,
    )
    return actor.remote(cluster, *arguments)


def load_starter(cluster: str, function: bytes) -> Callable[[], Any]:
    """The stored function, which starts its program in `cluster`. Raises PythonMismatch."""
    try:
        start = loads(function.removesuffix(PAUSED))
    except PythonMismatch as error:
        raise PythonMismatch(
            f"{error}: start the durable actor again with its class's remote(); it keeps its state"
        ) from None
    if isinstance(start, partial):  # of raycons itself; its argument is the cluster
        return partial(start.func, cluster)
    start_again: Callable[[], Any] = start.__self__.options(cluster=cluster)._find_again
    return start_again  # of a `DurableClass`


class Autostart(Service):
    """Starts the programs of a cluster in the background, until each has started once."""

    def __init__(
        self, cluster: str, actors: Callable[[], MemberActors | None] | None = None
    ) -> None:
        self._cluster = cluster
        self._started: set[bytes] = set()  # keys
        self._client: AsyncClient | None = None
        self._task: asyncio.Task[None] | None = None
        self._is_done = False

    def follow(self, client: AsyncClient) -> None:
        """Go on through this client, unless that is under way or all have started."""
        if not self._is_done and client is not self._client:
            self.stop()
            self._client, self._task = client, asyncio.create_task(self._run(client))
            report_death(self._task)

    def stop(self) -> None:
        """Start no more programs, until the next `follow`."""
        if self._task is not None:
            self._task.cancel()
        self._client = self._task = None

    async def halt(self) -> None:
        """See Service. The programs end with the members, so the next ones start all again."""
        self.stop()
        self._started, self._is_done = set(), False

    async def _run(self, client: AsyncClient) -> None:
        pause_s = FIRST_RETRY_S
        while True:
            with contextlib.suppress(RayconsError):
                if await self._start_all(client):
                    self._is_done = True
                    return
            await asyncio.sleep(pause_s)
            pause_s = doubled(pause_s, LAST_RETRY_S)

    async def _start_all(self, client: AsyncClient) -> bool:
        """Returns whether all have started. Reads them anew: some may be deleted or replaced."""
        kv: AsyncKv[bytes] = AsyncKv(client, "bytes")
        waiting = [
            entry
            async for entry in kv.scan(ROOT)
            if entry.key not in self._started and not (entry.value or b"").endswith(PAUSED)
        ]
        return all(await asyncio.gather(*map(self._start, waiting)))

    async def _start(self, entry: Entry[bytes]) -> bool:
        import ray

        arguments = self._cluster, entry.name, entry.value or b""
        try:
            if unquoted(entry.name.removeprefix(ROOT)).startswith(OWN):
                await asyncio.to_thread(_call, *arguments)
            else:
                task = ray.remote(_call).options(num_cpus=0)
                await task.remote(*arguments)
        except Exception as error:  # noqa: BLE001  the others can start nevertheless
            log.warning("event=program-not-revived name=%s error=%r", entry.name, error)
            return False
        log.info("event=program-revived name=%s", entry.name)
        self._started.add(entry.key)
        return True


def _call(cluster: str, name: str, function: bytes) -> None:
    """Ray's task; its arguments stay as they are for hosts with an earlier release."""
    load_starter(cluster, function)()
