"""Starts a durable actor: loads its stored state, or creates the object and stores its fields."""

import asyncio
import contextlib
import os
import shlex
import socket
import time
import warnings
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import msgspec

import raycons
from raycons.errors import BadArgument, ClusterNotFound, NotApplied, RayconsError
from raycons.features.api.handle import AsyncCluster, connect_cluster
from raycons.features.autostart import kill_program, program_key, running_programs
from raycons.features.durable_actors import maps
from raycons.features.durable_actors.core import ActorCore
from raycons.features.durable_actors.storage import (
    ANSWERS,
    OUTCOMES,
    ActorMetadata,
    ActorStorage,
    MapEntries,
    WriteBatch,
    class_label,
    class_origin,
)
from raycons.runtime.cluster.ray_connection.connecting import join_ray
from raycons.runtime.serialization.defaults import default_parameters
from raycons.runtime.serialization.origins import file_of

RETRY_S = 0.2
GRACE_S = 600.0  # how long a restarted actor waits for its cluster


class StartPlan(msgspec.Struct, frozen=True):
    """Which actor to start, and with which class."""

    cluster: str
    name: str
    kind: type
    version: int  # of the class
    revival: bytes  # a pickled function that starts this actor; see `raycons.features.autostart`


# Runs the user's code in the thread that later runs the methods.
RunOnMethodThread = Callable[[Callable[[], WriteBatch]], Awaitable[WriteBatch]]


async def start_actor(
    plan: StartPlan,
    arguments: tuple[Any, ...],
    named: Mapping[str, Any],
    run_first: RunOnMethodThread,
) -> tuple[ActorCore, ActorStorage]:
    """Load the actor, or create it with these arguments."""
    cluster = await _connect_with_retry(plan.cluster)
    limits = cluster.client.settings
    storage = ActorStorage(cluster.kv(), plan.name)
    entries = MapEntries(lambda: raycons.connect(plan.cluster).kv(), storage.prefix)
    cache = maps.MapCache(entries, limits.max_value_bytes)
    maps.install_cache(cache)
    actor = ActorCore(plan.kind, storage.prefix, cache, limits)
    while True:
        old = await storage.metadata()
        state = old and (old.before or old)  # the head of the incarnation that stored the state
        if old is not None and old.kind != class_label(plan.kind):
            _check_class(old.kind, await storage.file(), plan)
        is_abandoned = await asyncio.to_thread(_is_abandoned, old, plan)
        head = _next_metadata(state if is_abandoned else old, plan)
        is_upgrade = state is not None and state.made and state.version != plan.version
        begun = msgspec.structs.replace(head, before=state) if is_upgrade else head
        if await storage.begin_incarnation(begun, old):
            break
    try:
        if state is not None and state.made:
            stored = await asyncio.gather(
                storage.fields(),
                storage.result_pages(ANSWERS),
                storage.maps(),
                storage.result_pages(OUTCOMES),
            )
            batch = await run_first(lambda: actor.load(state, plan.version, *stored))
        else:
            batch = await run_first(lambda: actor.create(arguments, named))
        batch.change(program_key(plan.name), plan.revival)
        batch.change(storage.prefix + b"file", file_of(plan.kind).encode())
        await storage.commit(batch, msgspec.structs.replace(head, made=True))
    except Exception:
        with contextlib.suppress(RayconsError):
            if is_upgrade:  # the old version can continue
                await storage.commit(WriteBatch(), state)
            elif not head.made:  # another class can have the name
                await storage.commit(WriteBatch(deletes={storage.prefix + b"head"}))
        raise
    if is_upgrade:
        await asyncio.to_thread(kill_program, plan.cluster, plan.name, before=plan.version)
    return actor, storage


def _is_abandoned(old: ActorMetadata | None, plan: StartPlan) -> bool:
    """Whether an upgrade to a newer version has ended half-way, and does not go on. May block."""
    if old is None or old.before is None or old.version <= plan.version:
        return False
    return old.version not in running_programs(plan.cluster).get(plan.name, ())


def _check_class(stored: str, file: str, plan: StartPlan) -> None:
    """Raise BadArgument unless the stored class is that of the plan."""
    if not class_origin(plan.kind).is_stored_as(stored, file):
        raise BadArgument(
            f"durable actor {plan.name!r} is stored as a {stored}{f' of {file}' if file else ''}, "
            f"but this is a {class_label(plan.kind)}: choose another name for this one"
        )


def _next_metadata(old: ActorMetadata | None, plan: StartPlan) -> ActorMetadata:
    """The head of this incarnation. Raises BadArgument if the stored version is newer."""
    kind = class_label(plan.kind) if old is None else old.kind  # an older release compares it
    if old is not None and old.version > plan.version:
        raise BadArgument(
            f"durable actor {plan.name!r} was stored by version {old.version} of {kind}, but this "
            f"is version {plan.version}: use the newer class. To roll back to this class and keep "
            f"the fields, pass version={old.version + 1}. To start over and delete them, run "
            f"`raycons actors delete {shlex.quote(plan.name)} --name {plan.cluster}`"
        )
    return ActorMetadata(
        kind=kind,
        version=plan.version,
        parameters=default_parameters(plan.kind),
        epoch=1 if old is None else old.epoch + 1,
        made=False if old is None else old.made,
        host=socket.gethostname(),
        pid=os.getpid(),
    )


def is_restart() -> bool:
    """Whether this process replaces one of the same Ray actor that died."""
    import ray

    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # Ray warns of its own use of its API
        return bool(ray.get_runtime_context().was_current_actor_reconstructed)


async def _connect_with_retry(cluster: str) -> AsyncCluster:
    """Connect to the cluster, which may start later than a restarted actor."""
    deadline = time.monotonic() + (GRACE_S if is_restart() else 0.0)
    while True:
        try:
            await asyncio.to_thread(join_ray, cluster)
            return await connect_cluster(cluster)
        except NotApplied, ClusterNotFound:
            if time.monotonic() > deadline:
                raise
        await asyncio.sleep(RETRY_S)
