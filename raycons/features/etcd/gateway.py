"""A gateway: etcd's protocol on one side, an ordinary client of the cluster on the other.

    clients of etcd --gRPC, JSON--> server --calls--> services --> AsyncClient --> members

A gateway stores nothing. If it ends, its clients go on at another one, where revisions, leases and
tokens are the same.
"""

import socket
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from raycons.errors import BadArgument, RayconsError
from raycons.features.etcd import statuses
from raycons.features.etcd.calls import GatewayTasks, RequestStream, abort, parse_message
from raycons.features.etcd.health import HEALTH_ROUTES
from raycons.features.etcd.http_endpoints import HttpEndpoints
from raycons.features.etcd.hub import WatchHub
from raycons.features.etcd.identity import GatewayIdentity
from raycons.features.etcd.kv import KvService
from raycons.features.etcd.leases import LeaseService
from raycons.features.etcd.locks import LockService
from raycons.features.etcd.maintenance import MaintenanceService
from raycons.features.etcd.monitor import LeaderMonitor
from raycons.features.etcd.schema import METHODS, Message
from raycons.features.etcd.server.contract import Call, Code, RequestListener, Routes, StatusError
from raycons.features.etcd.server.listening import Server, TlsFiles, listen
from raycons.features.etcd.server.tls import server_context
from raycons.features.etcd.settings import EtcdSettings, check_etcd_settings
from raycons.features.etcd.store import EtcdStore
from raycons.features.etcd.users import AuthService, read_users
from raycons.features.etcd.watch import WatchStream
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.kv.etcd.messages import InitRevision

_MEMBERS = "use `raycons members`"
_USERS = "users are given when the gateway starts, and all have the same rights"
_ALTERNATIVES = {  # of the methods that are not supported; the others concern users
    **dict.fromkeys(("MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote"), _MEMBERS),
    "Snapshot": "the members keep no etcd database file; use `raycons backup`",
    "Downgrade": "a cluster cannot return to an older release",
}

_Unary = Callable[[Call, Message], Coroutine[Any, Any, bytes | None]]
_Streaming = Callable[[Call, RequestStream], Coroutine[Any, Any, None]]


class Gateway:
    """Serves etcd's protocol from `open` until `close`; the client stays its caller's.

    Args:
        client: of the cluster, on the running event loop.
        settings: where it listens, and for whom.
        secret: signs tokens; the same at all gateways of the cluster.
        home: this host, as others reach it.
        beside_members: the host of each member has a gateway with these settings.

    Raises:
        BadArgument: the settings, or the file of the users, are not valid.
    """

    def __init__(
        self,
        client: AsyncClient,
        settings: EtcdSettings,
        secret: bytes,
        *,
        home: str | None = None,
        beside_members: bool = False,
    ) -> None:
        self._settings = settings = check_etcd_settings(settings)
        self._store = EtcdStore(client)
        self._tasks = GatewayTasks()
        self._identity = GatewayIdentity(
            client, settings, home or socket.gethostname(), beside_members
        )
        passwords = read_users(settings.users) if settings.users else {}
        self._users = AuthService(passwords, secret, self._identity)
        self._hub = WatchHub(self._store, self._tasks)
        self._started: dict[str, list[int]] = {}  # a list of one number is the cheapest counter
        self._monitor = LeaderMonitor(self._store, self._identity)
        self._need_leader: set[Call] = set()  # streams
        self._server: Server | None = None

    @property
    def url(self) -> str:
        """Where clients reach it."""
        return self._identity.url

    @property
    def port(self) -> int:
        return self._identity.port

    async def open(self) -> None:
        """Begin to listen.

        Raises:
            Unsupported: the cluster has no log, or the log's format is still too old.
            BadArgument: the port is taken, or the files for TLS are not valid.
            NotApplied, OutcomeUnknown: the cluster does not answer.
        """
        await self._store.submit(InitRevision())
        wanted, tls = self._settings, _tls_files(self._settings)
        try:
            self._server = await listen(self._routes(), wanted.host, wanted.port, tls=tls)
        except OSError as error:
            raise BadArgument(
                f"cannot listen on {wanted.host}:{wanted.port}: {error.strerror or error}; choose "
                "another address, or stop the program that is using it"
            ) from error
        self._identity.port = self._server.port
        self._tasks.start(self._monitor.run(self._end_streams))

    async def close(self) -> None:
        """End all calls and connections."""
        if self._server is not None:
            await self._server.close()
            self._server = None
        await self._tasks.close()

    # --- routes -----------------------------------------------------------------------------------

    def _routes(self) -> Routes:
        store, identity, users = self._store, self._identity, self._users
        kv = KvService(store, identity, self._tasks, self._settings.max_txn_ops)
        leases, locks = LeaseService(store, identity), LockService(store, identity, self._tasks)
        maintenance = MaintenanceService(store, identity, self._monitor)
        served: dict[str, _Unary] = {
            "DeleteRange": kv.delete_range,
            "Txn": kv.txn,
            "Compact": kv.compact,
            "LeaseGrant": leases.grant,
            "LeaseRevoke": leases.revoke,
            "LeaseTimeToLive": leases.time_to_live,
            "LeaseLeases": leases.list,
            "Lock": locks.lock,
            "Unlock": locks.unlock,
            "Campaign": locks.campaign,
            "Proclaim": locks.proclaim,
            "Leader": locks.leader,
            "Observe": locks.observe,
            "Resign": locks.resign,
            "MemberList": maintenance.members,
            "Status": maintenance.status,
            "Alarm": maintenance.alarm,
            "Defragment": maintenance.defragment,
            "Hash": maintenance.hash,
            "HashKV": maintenance.hash,
            "MoveLeader": maintenance.move_leader,
            "Authenticate": users.authenticate,
            "AuthStatus": users.status,
            "UserGet": users.get,
            "UserList": users.list,
        }
        streams: dict[str, _Streaming] = {"Watch": self._watch, "LeaseKeepAlive": leases.keep_alive}
        single: dict[str, Callable[[Call, bytes], None]] = {
            **{it: partial(_reject_unimplemented, it) for it in METHODS if it not in streams},
            **{name: partial(self._unary, name, serve) for name, serve in served.items()},
            "Range": kv.range,
            "Put": kv.put,
        }
        guarded = {
            METHODS[name].path: self._with_checks(name, each) for name, each in single.items()
        }
        return Routes(
            {**guarded, **HEALTH_ROUTES},
            {
                METHODS[name].path: self._with_checks(name, partial(self._streaming, name, serve))
                for name, serve in streams.items()
            },
            HttpEndpoints(store, identity, self._monitor, self._hub, self._started).by_path(),
        )

    def _with_checks[T](self, name: str, handle: Callable[..., T]) -> Callable[..., T]:
        count = self._started[METHODS[name].path] = [0]
        admit = self._users.admit if self._users.enabled and name != "Authenticate" else None
        is_leaderless = self._store.leaderless.is_set

        def guarded(call: Call, data: bytes | None = None) -> T:
            count[0] += 1
            if admit is not None:
                admit(call)
            if is_leaderless() and _needs_leader(call):
                raise StatusError(statuses.NO_LEADER)  # before anything is sent to a member
            try:
                return handle(call, data)
            except RayconsError as error:
                raise StatusError(statuses.status_of_error(error)) from error

        return guarded

    def _unary(self, name: str, serve: _Unary, call: Call, data: bytes) -> None:
        method = METHODS[name]
        self._serve(call, serve(call, parse_message(method.request, data)), method.responses_stream)

    def _streaming(self, name: str, serve: _Streaming, call: Call, _: None) -> RequestListener:
        requests = RequestStream(call, partial(parse_message, METHODS[name].request))
        self._serve(call, serve(call, requests), True)
        return requests

    def _serve(self, call: Call, work: Coroutine[Any, Any, bytes | None], streams: bool) -> None:
        task = self._tasks.serve(call, work)
        if streams and _needs_leader(call):
            self._need_leader.add(call)
            task.add_done_callback(lambda _: self._need_leader.discard(call))

    def _watch(self, call: Call, requests: RequestStream) -> Coroutine[Any, Any, None]:
        stream = WatchStream(
            call, self._store, self._hub, self._identity, self._settings.progress_s
        )
        return stream.serve(requests)

    def _end_streams(self) -> None:
        """End the streams that require a leader, so that they move elsewhere."""
        for call in [*self._need_leader]:
            abort(call, StatusError(statuses.NO_LEADER))


def check_files(settings: EtcdSettings) -> None:
    """Raise BadArgument if a gateway could not open with the files as they are now."""
    if settings.users:
        read_users(settings.users)
    if tls := _tls_files(settings):
        server_context(tls)


def _tls_files(settings: EtcdSettings) -> TlsFiles | None:
    if settings.certificate and settings.key:
        return TlsFiles(settings.certificate, settings.key, settings.client_authority)
    return None


def _needs_leader(call: Call) -> bool:
    return call.metadata.get("hasleader") == "true"


def _reject_unimplemented(name: str, call: Call, data: bytes) -> None:
    text = f"{name} is not supported: {_ALTERNATIVES.get(name, _USERS)}"
    call.end(statuses.custom_status(Code.UNIMPLEMENTED, text))
