"""The back end for raycons' own protocols on Ray, with the members and clients of production."""

import secrets
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial
from signal import SIGKILL
from typing import Any

import ray
from msgspec.structs import replace

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.quorum import Index, ReplicaId
from raycons.errors import ClusterError, Unsupported
from raycons.lab.experiments.actor import MemberUnderTest, Observation
from raycons.lab.experiments.explanations.recorder import CauseLog, identify
from raycons.lab.experiments.objects.reports import ObjectReports
from raycons.lab.experiments.ray_base import RayBase, gather_all
from raycons.lab.experiments.ray_clients import LoggedTransport, StoreConnection
from raycons.lab.experiments.ray_member import RayMember
from raycons.lab.experiments.spec import ExperimentSpec
from raycons.lab.experiments.workload import Connection, Workload
from raycons.lab.variants.places import nearest_member
from raycons.lab.variants.runner import with_runner
from raycons.runtime.client.background import background
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.connection import ClusterLocator, local_host, transport_to
from raycons.runtime.cluster.member_actors import ClusterSpec, new_uuid
from raycons.runtime.cluster.supervision.creation import initial_configuration
from raycons.runtime.member.protocol import Action, AddLearner
from raycons.runtime.member.ray_support.naming import member_name
from raycons.runtime.member.spec import MemberInfo, MemberState
from raycons.runtime.transport.contract import Address, MakeTransport


class RayBackend(RayBase):
    """Implements `contract.BuiltInBackend`."""

    def __init__(self, spec: ExperimentSpec, workload: Workload, hosts: int) -> None:
        self._cluster = ClusterSpec(
            name=f"experiment-{secrets.token_hex(4)}",
            uuid=new_uuid(),
            secret=secrets.token_bytes(32),
            settings=with_runner(spec.settings, spec.make_replica, spec.links),
        )
        self._admin: AsyncClient | None = None
        self._reports = ObjectReports()
        super().__init__(spec, workload, hosts)

    async def _spawn(self, member: RayMember, folder: str) -> None:
        settings = with_runner(self.spec.settings, self.spec.make_replica, self._links)
        cluster = replace(self._cluster, settings=replace(settings, path=folder))
        spec = cluster.member_spec(member.id, self.spec.duties.get(member.id, Duty.ALL))
        is_restart = member.is_down
        info = await member.spawn(MemberUnderTest, member_name(cluster.name, member.id), spec)
        if is_restart and info.state is not MemberState.SERVING:
            await member.signal(SIGKILL)
            raise ClusterError(f"{member.name} did not restart: {info.reason}")
        self._record_addresses([info])

    async def _bootstrap(self) -> None:
        members = self._members.values()
        made = await gather_all(member.call("make") for member in members)
        first = initial_configuration(made, self.spec.settings)
        self._record_addresses(await gather_all(each.call("begin", first, {}) for each in members))

    def _record_addresses(self, started: Iterable[MemberInfo]) -> None:
        self._addresses |= {each.id: Address(*each.address) for each in started if each.address}

    async def _connect(self, homes: Iterable[ReplicaId]) -> list[Connection]:
        self._make_transport = await transport_to(self._cluster, self._addresses, independent=True)
        connections: list[Connection] = []
        for home in homes:
            log = self._new_log(identify)
            connections.append(StoreConnection(self._open_client(home, log)))
            if log is not None:
                log.watch_operations(connections[-1])
        return connections

    def _open_client(self, home: ReplicaId, log: CauseLog | None = None) -> AsyncClient:
        locator, duties = ClusterLocator(self._cluster, self._make_transport), self.spec.duties
        make: MakeTransport = partial(self._locate, home, locator.transport)
        client = AsyncClient(
            make if log is None else partial(LoggedTransport, make, log),
            {id: at for id, at in self._addresses.items() if duties.get(id, Duty.ALL).applies},
            locator.find_addresses,
            home=local_host(),
        )
        client.routing.nearest = nearest_member(home, self.spec.delays_s)
        self._resources.callback(client.drop)
        return client

    def _observed(self, member: RayMember, seen: Observation) -> None:
        if seen.object_reports is not None:
            self._reports.add(seen.object_reports)

    def object_reports(self) -> ObjectReports:
        reports = ObjectReports()

        async def observe() -> None:
            if self._closed_at is None and ray.is_initialized():
                await self._observe(with_logs=True)
            reports.add(self._reports)

        self._wait(observe)
        return reports

    def time_out(self, ids: Collection[ReplicaId]) -> float:
        raise Unsupported('time_out needs virtual time: use backend="simulated"')

    def request_transfer(self, leader: ReplicaId, successor: ReplicaId) -> bool:
        member = self._members[leader]
        return bool(self._wait(lambda: member.call_unless_crashed("transfer", successor)))

    # --- membership -------------------------------------------------------------------------------

    def leader_status(self, timeout_s: float) -> dict[str, Any]:
        return dict(self._request(lambda admin: admin.inspect(timeout_s=timeout_s)))

    def change_members(self, action: Action, based_on: Index, timeout_s: float) -> None:
        self._request(lambda admin: admin.change_members(action, based_on, timeout_s))

    def avoid(self, id: ReplicaId) -> None:

        async def suspect(admin: AsyncClient) -> None:
            admin.routing.suspect(id)

        self._request(suspect)

    def _request(self, send: Callable[[AsyncClient], Awaitable[Any]]) -> Any:
        async def request() -> Any:
            self._admin = self._admin or self._open_client(0)
            return await send(self._admin)

        with self._under_load():
            return background().run(request())

    def create(self, id: ReplicaId) -> AddLearner:

        async def start() -> AddLearner:
            await self._spawn_members([id])
            member = self._members[id]
            made = await member.call("make")
            self._record_addresses([await member.call("begin", Configuration((), 0), {})])
            await self._announce([member])
            return AddLearner(id, made.nonce, made.host)

        with self._under_load():
            return self._wait(start)
