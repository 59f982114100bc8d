"""Lists open transactions, and finishes them on request."""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.names import began_at, coordinator_of
from raycons.consensus.commitment.recovery import OpenTransaction
from raycons.errors import RayconsError, Unavailable
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import NAMESPACE, ray_name
from raycons.features.kv.handle import AsyncKv
from raycons.features.transactions.records import ABORTED, OPEN
from raycons.features.transactions.resolver import PROGRAM, RecoveryRounds, check_resolver_access
from raycons.runtime.client.claims.lease_manager import LeaseOwner
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.joining import open_connection

RESOLVER_S = 3.0  # for its answer
FINISH_S = 12.0  # for `left_open`; a silent database takes 5 s for each of two looks


class TransactionInfo(NamedTuple):
    """A transaction that has not ended everywhere."""

    id: str
    began_at: float  # in seconds since 1970, by the clock of its coordinator
    decision: str  # "commit", "abort", "none yet", or "forgotten": a person has to decide
    waits_for: tuple[str, ...]


class DatabaseInfo(NamedTuple):
    """A database that has taken part in a transaction."""

    address: str
    here: str  # why this program does not reach it, or ""
    resolver: str  # why the resolver does not reach it, or ""


class TransactionListing(NamedTuple):
    """The open transactions, and all known databases."""

    transactions: tuple[TransactionInfo, ...]
    databases: tuple[DatabaseInfo, ...]


def transactions(cluster: Cluster, *, resolve: bool = False) -> TransactionListing:
    """What is open now. With `resolve`, finish what can be finished first."""
    unreached = _unreached_by_resolver(cluster.name)
    no_resolver = unreached.get("", "")

    async def look(client: AsyncClient) -> TransactionListing:
        rounds = RecoveryRounds(client)
        try:
            if resolve:
                await rounds.resolve(patience_s=0.0)
            survey = await rounds.list_open()
            owners = await rounds.records.coordinators()
            silent, stored = rounds.silent, await rounds.records.databases()
        finally:
            await rounds.close()
        if not no_resolver:  # its last look at an idle database may be a minute old
            doubted = [*(silent.keys() & stored.keys()) - unreached.keys()]
            reasons = await asyncio.gather(
                *(_ask_resolver(cluster.name, stored[at]) for at in doubted)
            )
            unreached.update(zip(doubted, reasons, strict=True))
        return TransactionListing(
            tuple(_info(each, owners) for each in survey.transactions()),
            tuple(
                DatabaseInfo(at, silent.get(at, ""), unreached.get(at) or no_resolver)
                for at in sorted(survey.databases)
            ),
        )

    return cluster._client.run(look)


async def left_open(cluster: str) -> tuple[TransactionInfo, ...]:
    """What remains open after an attempt to finish it, or as far as one member knows."""
    async with await open_connection(cluster) as connection:
        rounds = RecoveryRounds(connection.client)
        try:
            async with asyncio.timeout(FINISH_S):
                await rounds.resolve(patience_s=0.0)
                survey = await rounds.list_open()
                owners = await rounds.records.coordinators()
            return tuple(_info(each, owners) for each in survey.transactions())
        except TimeoutError, RayconsError:  # a cluster without a majority is often destroyed
            return await decided(rounds.records.kv, timeout_s=RESOLVER_S)
        finally:
            await rounds.close()


def describe(each: TransactionInfo) -> str:
    """An open transaction, in a line."""
    return f"{each.id}  decision: {each.decision}, waiting for {', '.join(each.waits_for)}"


async def _ask_resolver(cluster: str, pickled: bytes) -> str:
    """Why the resolver does not reach a database now; "" if it does, or does not say in time."""
    with contextlib.suppress(TimeoutError, Unavailable):
        async with asyncio.timeout(RESOLVER_S):
            return await check_resolver_access(cluster, pickled) or ""
    return ""


def last_known_transactions(cluster: Cluster) -> tuple[TransactionInfo, ...]:
    """The decided transactions that are open by the records of any one member, without a quorum."""
    return cluster._client.run(lambda client: decided(AsyncKv(client, "bytes")))


async def decided(
    kv: AsyncKv[bytes], limit: int = 0, timeout_s: float | None = None
) -> tuple[TransactionInfo, ...]:
    """As `last_known_transactions`; `limit` applies to the committed ones and to the aborted ones,
    0: all.
    """
    found = []
    for outcome, prefix in ((Outcome.COMMIT, OPEN), (Outcome.ABORT, ABORTED)):
        for each in await kv.range(
            prefix=prefix, limit=limit, counted=False, level="stale", timeout=timeout_s
        ):
            id, databases = each.key.removeprefix(prefix).decode(), each.value or b""
            waits_for = tuple(msgspec.msgpack.decode(databases))
            found.append(TransactionInfo(id, began_at(id), outcome, waits_for))
    return tuple(found)


def _info(each: OpenTransaction, owners: Mapping[str, LeaseOwner]) -> TransactionInfo:
    decision, waits_for = each.outcome or "none yet", each.waits_for
    if each.forgotten:
        decision, waits_for = "forgotten", ("a person",)
    elif each.outcome is None:
        owner = owners.get(coordinator_of(each.id))
        coordinator = owner and f"{owner.program} on {owner.host}, pid {owner.pid}"
        waits_for = (coordinator or "the resolver",)
    return TransactionInfo(each.id, began_at(each.id), decision, waits_for)


def _unreached_by_resolver(cluster: str) -> dict[str, str]:
    """The databases that the resolver does not reach; "" stands for all."""
    import ray

    try:
        resolver = ray.get_actor(ray_name(cluster, PROGRAM, 0), namespace=NAMESPACE)
        return dict(ray.get(resolver.silent.remote(), timeout=RESOLVER_S))
    except ValueError:
        return {"": "it is not running: the next transaction starts it"}
    except ray.exceptions.RayError as error:
        return {"": f"it is not responding: {type(error).__name__}"}


def forget_database(cluster: Cluster, address: str) -> bool:
    """Stop waiting for a database that will not return; returns whether it was known."""
    return cluster._client.run(
        lambda client: RecoveryRounds(client).records.remove_database(address)
    )
