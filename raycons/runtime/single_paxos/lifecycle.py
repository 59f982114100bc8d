"""Starts a synod: acceptors and learners, then proposers, which need the ids of the stores."""

import asyncio
import contextlib
import secrets
import uuid
from collections.abc import Callable
from itertools import cycle
from typing import Any

from raycons.errors import ClusterError
from raycons.runtime.cluster.hosts import install_raycons
from raycons.runtime.cluster.ray_connection.connecting import unwrap_ray_error
from raycons.runtime.cluster.ray_connection.nodes import ray_nodes
from raycons.runtime.cluster.ray_connection.shipping import lacks_raycons, worker_runtime_env
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.member.ray_support.portable import actor_options, portable
from raycons.runtime.serialization.codecs import ValueCodec
from raycons.runtime.single_paxos.actors import AcceptorActor, LearnerActor, ProposerActor
from raycons.runtime.single_paxos.arguments import SynodSettings
from raycons.runtime.single_paxos.handle import AsyncSynod, end_actors
from raycons.runtime.single_paxos.hosts import remove_everywhere
from raycons.runtime.single_paxos.spec import SynodSpec, acceptor_name

CLEANUP_TIMEOUT_S = 10.0  # additional time to clean up after a failed start


async def start_synod[V](
    settings: SynodSettings, codec: ValueCodec[V], timeout_s: float
) -> AsyncSynod[V]:
    """Start the actors and create the acceptors' stores; see `raycons.synod`."""
    spec = SynodSpec(f"synod-{secrets.token_hex(6)}", str(uuid.uuid4()), settings)
    made: list[Any] = []
    sent = worker_runtime_env()
    try:
        async with asyncio.timeout(timeout_s):
            return await _start(spec, codec, made)
    except BaseException as error:  # noqa: BLE001  whatever it was, nothing is left behind
        with contextlib.suppress(TimeoutError):  # the actors will end with this program
            async with asyncio.timeout(CLEANUP_TIMEOUT_S):
                await end_actors(made)
                await remove_everywhere(spec)
        if sent is not None or not lacks_raycons(error):
            raise _explain_error(error, timeout_s) from None
    await install_raycons()
    return await start_synod(settings, codec, timeout_s)


async def _start[V](spec: SynodSpec, codec: ValueCodec[V], made: list[Any]) -> AsyncSynod[V]:
    import ray

    def start(kind: type, name: str, *arguments: Any, node: str | None = None) -> Any:
        """The actor ends with this program."""
        options = actor_options(spec.actor(name), node)
        options["runtime_env"] = worker_runtime_env() or {}
        actor = ray.remote(portable(kind)).options(**options).remote(spec, *arguments)
        made.append(actor)
        return actor

    def start_acceptors() -> dict[int, Any]:
        """Each is pinned to its node, which has its store."""
        nodes = cycle(node["NodeID"] for node in ray_nodes() if node["Alive"])
        ids = spec.acceptor_ids()
        return {id: start(AcceptorActor, acceptor_name(id), id, node=next(nodes)) for id in ids}

    def start_askers(kind: type, ids: range, *arguments: Any) -> dict[int, Any]:
        return {id: start(kind, spec.asker_name(id), id, *arguments) for id in ids}

    acceptors = await _in_thread(start_acceptors)
    learners = await _in_thread(start_askers, LearnerActor, spec.learner_ids())
    nonces = await _gather({id: actor.make.remote() for id, actor in acceptors.items()})
    proposers = await _in_thread(start_askers, ProposerActor, spec.proposer_ids(), nonces)
    askers = {**proposers, **learners}
    await _gather({id: actor.__ray_ready__.remote() for id, actor in askers.items()})
    return AsyncSynod(spec, codec, nonces, acceptors, proposers, learners)


async def _in_thread[T](make: Callable[..., T], *arguments: Any) -> T:
    """Start actors in a thread.

    After a cancellation, wait for the thread, so that the caller can end all actors it started.
    """
    made = asyncio.ensure_future(call_in_thread(make, *arguments))
    try:
        return await asyncio.shield(made)
    except asyncio.CancelledError:
        await asyncio.wait((made,), timeout=CLEANUP_TIMEOUT_S)
        raise


async def _gather(references: dict[int, Any]) -> dict[int, Any]:
    answers = await asyncio.gather(*map(asyncio.ensure_future, references.values()))
    return dict(zip(references, answers, strict=True))


def _explain_error(error: BaseException, timeout_s: float) -> BaseException:
    import ray

    if isinstance(error, TimeoutError):
        return ClusterError.timed_out(
            f"not all of the synod's actors started within {timeout_s:g} s, so all were stopped; "
            "give it more time with timeout=..., or fewer actors"
        )
    if isinstance(error, ray.exceptions.RayTaskError):
        return unwrap_ray_error(error)
    if isinstance(error, ray.exceptions.RayError):
        return ClusterError(f"an actor of the synod did not start: {error}")
    return error
