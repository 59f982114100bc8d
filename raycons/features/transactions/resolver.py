"""The resolver: a Ray actor in the cluster that finishes what lost coordinators have left.

The first transaction of a cluster starts it. Ray restarts it when its process or its node dies, and
the cluster's supervisor starts it again after the whole of Ray has ended
(`raycons.features.autostart`).
"""

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Coroutine, Iterable, Mapping
from functools import partial
from typing import Any

from raycons.consensus.commitment.attention import Attention
from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.names import coordinator_of
from raycons.consensus.commitment.recovery import (
    PATIENCE_S,
    Close,
    FinishPrepared,
    Settle,
    Step,
    Survey,
)
from raycons.errors import ClusterError, RayconsError, Unavailable
from raycons.features.autostart import NAMESPACE, RESOLVER, ray_name, run_actor, start_program
from raycons.features.transactions.participants import Participant, retry_until_answered
from raycons.features.transactions.records import (
    COORDINATORS,
    MARK_EVERY_S,
    TransactionRecords,
    participant_of,
)
from raycons.features.transactions.registry import ReachabilityCheck
from raycons.features.transactions.unreachable import UnreachableDatabases
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.joining import open_connection
from raycons.runtime.cluster.ray_connection.addresses import is_node_gone
from raycons.runtime.cluster.ray_connection.connecting import join_ray
from raycons.runtime.forks import without_ray

log = logging.getLogger(__name__)

PROGRAM = RESOLVER
ROUND_S = 0.5  # between two rounds
PROMPT_S = 0.5  # a round of the resolver does not wait longer for a database
NO_ROOM = "too many connections for"  # a role or a database, of which the program has the last one
START_S = 30.0  # for Ray to start the resolver
RETRIES = 10  # of a question while Ray restarts the resolver
REPLY_TIMEOUT_S = 5.0  # a database that has not listed its transactions by then is away


class RecoveryRounds:
    """Looks at what is open, and finishes it.

    Each survey is finished by itself: a database that answers after the others is added to the
    survey that it was asked for, and what follows from its answer is done then.
    """

    def __init__(self, client: AsyncClient, prompt_s: float | None = None) -> None:
        """A round goes on without the databases that do not answer within `prompt_s`."""
        self.records = TransactionRecords(client)
        self.silent: dict[str, str] = {}  # the databases that do not answer, with the reason
        self.attention = Attention(time.monotonic())
        self._prompt_s = prompt_s
        self._current: Survey | None = None  # the survey that waits for databases
        self._reached: dict[str, tuple[bytes, Participant]] = {}  # with what it was unpickled from
        self._asked: set[str] = set()  # the databases whose answer is not dealt with yet
        self._tasks: set[asyncio.Task[None]] = set()

    async def list_open(self) -> Survey:
        records = self.records
        open, aborted = await records.open(), await records.aborted()
        databases = await records.databases()
        self._disconnect(
            at for at, (known, _) in self._reached.items() if databases.get(at) != known
        )
        self.silent = {at: reason for at, reason in self.silent.items() if at in databases}
        survey = Survey(records.cluster, databases, open, aborted)
        recorded = [*open.values(), *aborted.values()]
        chosen = self.attention.choose(time.monotonic(), databases, recorded, self.silent)
        chosen -= self._asked
        self._asked |= chosen
        tasks = {at: self._begin(self._list_prepared(survey, at, databases[at])) for at in chosen}
        self._current = survey
        await self._wait(task for at, task in tasks.items() if at not in self.silent)
        self._current = None
        await self._add_decisions(survey)
        self.attention.surveyed(time.monotonic(), survey)
        self._disconnect(self._reached.keys() - self.attention.holding - self._asked)
        return survey

    async def resolve(self, patience_s: float = PATIENCE_S) -> Survey:
        """Finish what can be finished; returns what was open before."""
        survey = await self.list_open()
        steps = survey.steps(patience_s)
        await self._wait([self._begin(self._execute_step(survey, step)) for step in steps])
        return survey

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        self._disconnect(self._reached)
        await asyncio.gather(*self._tasks, return_exceptions=True)

    # --- tasks ------------------------------------------------------------------------------------

    def _begin(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:
            log.info("event=resolving-interrupted error=%r", task.exception())

    async def _wait(self, tasks: Iterable[asyncio.Task[None]]) -> None:
        """Wait for those that are prompt; raises their errors."""
        waiting = [*tasks]
        if waiting:
            done, _ = await asyncio.wait(waiting, timeout=self._prompt_s)
            for each in done:
                each.result()

    def _disconnect(self, addresses: Iterable[str]) -> None:
        """Close the connections to these databases."""
        for address in [*addresses]:
            _, participant = self._reached.pop(address)
            self._begin(participant.close())

    # --- databases --------------------------------------------------------------------------------

    async def _list_prepared(self, survey: Survey, address: str, pickled: bytes) -> None:
        """Add to the survey what a database lists, or note that it is silent."""
        try:
            if address not in self._reached:  # its driver may be missing here
                self._reached[address] = pickled, participant_of(pickled)
            async with asyncio.timeout(REPLY_TIMEOUT_S):
                prepared = await self._reached[address][1].prepared()
            survey.listed(address, prepared)
        except Exception as error:  # noqa: BLE001 - a participant may raise anything
            reason = failure_reason(error)
            if address not in self.silent:
                log.info("event=database-away address=%s error=%s", address, reason)
            self.silent[address] = reason
        else:
            if self.silent.pop(address, None):
                log.info("event=database-back address=%s", address)
            if survey is not self._current:  # the round went on without this answer
                await self._add_decisions(survey)
                await asyncio.gather(*(self._execute_step(survey, step) for step in survey.steps()))
        finally:
            self._asked.discard(address)

    async def _add_decisions(self, survey: Survey) -> None:
        undecided = survey.undecided()
        if undecided:
            decisions = await self.records.decisions(undecided)
            unknown = await self.records.unknown({*map(coordinator_of, undecided)})
            survey.decided(decisions, await self.records.coordinators(), unknown)

    async def _execute_step(self, survey: Survey, step: Step) -> None:
        match step:
            case Settle(id):
                outcome = await self.records.abort_if_undecided(id)
                log.info("event=settled transaction=%s outcome=%s", id, outcome)
                steps = survey.settled(id, outcome)
                await asyncio.gather(*(self._execute_step(survey, each) for each in steps))
            case FinishPrepared(database, name, outcome):
                if database not in self._reached:
                    return  # another survey has found it finished
                _, participant = self._reached[database]
                finish = participant.commit if outcome is Outcome.COMMIT else participant.roll_back
                try:
                    async with asyncio.timeout(REPLY_TIMEOUT_S):
                        await self.records.archived(None)  # the decision, which was read before
                        await retry_until_answered(partial(finish, name))
                    log.info("event=finished name=%s outcome=%s", name, outcome)
                except Exception as error:  # noqa: BLE001 - the next round tries again
                    log.warning("event=not-finished name=%s error=%s", name, error)
            case Close(ids):
                await self.records.close(ids)


class ResolverLoop:
    """What the resolver's actor runs on its event loop."""

    def __init__(self, cluster: str) -> None:
        self.silent: Mapping[str, str] = {}  # the databases that did not answer in the last round
        self._cluster = cluster
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def _run(self) -> None:
        while True:
            try:
                async with await open_connection(self._cluster) as connection:
                    await self._run_rounds(connection.client)
            except RayconsError as error:
                log.warning("event=resolving-postponed cluster=%s error=%s", self._cluster, error)
            except Exception:
                log.exception("event=resolving-failed cluster=%s", self._cluster)
            await asyncio.sleep(ROUND_S)

    async def _run_rounds(self, client: AsyncClient) -> None:
        rounds, forget_at = RecoveryRounds(client, PROMPT_S), 0.0
        watching = asyncio.create_task(_watch_coordinators(rounds))
        lockouts = UnreachableDatabases(rounds.records.kv)
        try:
            await lockouts.read()
            while True:
                survey = await rounds.resolve()
                self.silent = rounds.silent
                with contextlib.suppress(RayconsError):  # a full disk must not end the rounds
                    unreached = {at: why for at, why in self.silent.items() if NO_ROOM not in why}
                    await lockouts.store(unreached, time.monotonic())
                if time.monotonic() >= forget_at:
                    await rounds.records.delete_decisions(
                        {each.id for each in survey.transactions()}
                    )
                    forget_at = time.monotonic() + MARK_EVERY_S
                await asyncio.sleep(ROUND_S)
        finally:
            watching.cancel()
            await rounds.close()

    async def reach(self, pickled: bytes) -> str:
        """Why this process does not reach a database; "" if it does."""
        participant: Participant | None = None
        try:
            participant = participant_of(pickled)
            async with asyncio.timeout(REPLY_TIMEOUT_S):
                await participant.prepared()
        except Exception as error:  # noqa: BLE001 - a participant may raise anything
            reason = failure_reason(error)
            return "" if NO_ROOM in reason else reason
        finally:
            if participant is not None:
                await participant.close()
        return ""


async def _watch_coordinators(rounds: RecoveryRounds) -> None:
    while True:
        with contextlib.suppress(RayconsError):  # if the cluster is away, the rounds end, too
            async for _ in rounds.records.kv.watch(COORDINATORS):
                rounds.attention.event(time.monotonic())
        await asyncio.sleep(ROUND_S)
        rounds.attention.event(time.monotonic())  # it may have missed one


def failure_reason(error: Exception) -> str:
    """What a database has answered instead of its list, in a line."""
    return str(error).strip().partition("\n")[0] or "it did not answer in time"


class Resolver:
    """The Ray actor; it only forwards, because Ray pickles an actor's class by value."""

    def __init__(self, cluster: str) -> None:
        from raycons.features.transactions.resolver import ResolverLoop
        from raycons.runtime.member.monitoring.logs import log_to_file
        from raycons.runtime.member.ray_support.raylet import exit_with_raylet

        log_to_file(f"{cluster}-transactions")
        exit_with_raylet()
        self._resolving = ResolverLoop(cluster)

    async def pid(self) -> int:
        """The actor's process."""
        return os.getpid()

    async def reach(self, pickled: bytes) -> str:
        """Why the resolver does not reach the database of this participant; "" if it does."""
        return await self._resolving.reach(pickled)

    async def silent(self) -> Mapping[str, str]:
        """The databases that the resolver does not reach, with the reason."""
        return self._resolving.silent


async def start_resolver(client: AsyncClient, cluster: str) -> ReachabilityCheck:
    """Start the cluster's resolver unless it runs, and have the supervisor restart it."""
    await _join_living_ray(cluster)
    program = partial(run_resolver, cluster)
    await start_program(client, PROGRAM, program, "the first transaction of a cluster")
    return partial(check_resolver_access, cluster)


def run_resolver(cluster: str) -> None:
    """Start the resolver's actor unless it runs."""
    run_actor(PROGRAM, Resolver, cluster)


async def check_resolver_access(cluster: str, pickled: bytes) -> str | None:
    """Why the resolver does not reach the database of a participant; "" if it does.

    None if it cannot be asked, because this process has no Ray.
    """
    if not await _join_living_ray(cluster):
        return None
    import ray

    try:
        resolver: Any = await asyncio.to_thread(
            ray.get_actor, ray_name(cluster, PROGRAM, 0), namespace=NAMESPACE
        )
        async with asyncio.timeout(START_S):
            reach = resolver.reach.options(max_task_retries=RETRIES)
            return str(await reach.remote(pickled))
    except (ValueError, TimeoutError, ray.exceptions.RayError) as error:
        make = Unavailable.timed_out if isinstance(error, TimeoutError) else Unavailable
        raise make(f"the resolver of cluster {cluster!r} is not responding: {error!r}") from error


async def _join_living_ray(cluster: str) -> bool:
    """Replace a Ray that has ended; returns whether this process has a living one.

    A handle outlives its Ray if the members return at the same addresses.
    """
    if without_ray():
        return False
    try:
        await asyncio.to_thread(join_ray, cluster)
    except ClusterError:
        return False
    return not is_node_gone()  # only the user can leave a Ray that the user has joined
