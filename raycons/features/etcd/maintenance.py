"""The services Cluster and Maintenance."""

import zlib

from raycons.features.etcd import statuses
from raycons.features.etcd.identity import VERSION, GatewayIdentity
from raycons.features.etcd.monitor import LeaderMonitor
from raycons.features.etcd.ranges import fill_pair
from raycons.features.etcd.schema import Message, message_class
from raycons.features.etcd.server.contract import Call, Code, StatusError
from raycons.features.etcd.store import NOW, CompactedError, EtcdStore
from raycons.runtime.member.protocol import TransferLeadership
from raycons.runtime.state_machines.kv.etcd.messages import EtcdRange, EtcdRangeResult

_GET, _DEACTIVATE = 0, 2  # actions on alarms
_NO_SPACE = 1

_Members = message_class("MemberListResponse")
_Status = message_class("StatusResponse")
_Alarms = message_class("AlarmResponse")
_Hash = message_class("HashKVResponse")  # which also serves as a HashResponse
_Pairs = message_class("RangeResponse")


class MaintenanceService:
    """Describes and maintains the cluster."""

    def __init__(self, store: EtcdStore, identity: GatewayIdentity, monitor: LeaderMonitor) -> None:
        self._store = store
        self._client = store.client
        self._identity = identity
        self._monitor = monitor

    async def members(self, call: Call, request: Message) -> bytes:
        if request.linearizable:
            await self._store.revision()
        status = await (self._client.inspect() if request.linearizable else self._monitor.status())
        listed = {member["id"]: member for member in status["members"]}
        await self._identity.locate(sorted(listed))
        urls = self._identity.urls(sorted(listed))
        addresses = {id: at for id, at in self._client.members.items() if at.port}
        members = [
            {
                "ID": id,
                "name": f"member-{id}",
                "peerURLs": [f"raycons://{addresses[id]}"] if id in addresses else [],
                "clientURLs": urls[id],
                "isLearner": member["role"] != "voter",
            }
            for id, member in listed.items()
        ]
        return await self._with_header(_Members(members=members))

    async def status(self, call: Call, request: Message) -> bytes:
        status = await self._monitor.status()
        problems = [] if status["leader"] else [statuses.NO_LEADER.text]
        if status.get("refuses_data"):
            problems.append(f"memberID:{status['id']} alarm:NOSPACE")
        response = _Status(
            version=VERSION,
            dbSize=status["store_bytes"],
            dbSizeInUse=status["store_bytes"],
            leader=status["leader"],
            raftIndex=status["commit"],
            raftTerm=status["term"],
            raftAppliedIndex=status["applied"],
            errors=problems,
            isLearner=status["role"] == "learner",
        )
        return await self._with_header(response)

    async def alarm(self, call: Call, request: Message) -> bytes:
        """Alarm. There is one while the disks are full, and it ends by itself."""
        status = await self._monitor.status()
        full = bool(status.get("refuses_data"))
        if request.action != _GET and (full or request.action != _DEACTIVATE):
            text = "the only alarm is NOSPACE, which begins and ends with the room on the disks"
            raise StatusError(statuses.custom_status(Code.FAILED_PRECONDITION, text))
        alarms = [{"memberID": status["id"], "alarm": _NO_SPACE}] if full else []
        return await self._with_header(_Alarms(alarms=alarms))

    async def defragment(self, call: Call, request: Message) -> bytes:
        """Defragment: delete what was compacted. The members' stores free its space themselves."""
        await self._store.wait_for_sweep()
        return self._identity.header(await self._store.revision())

    async def hash(self, call: Call, request: Message) -> bytes:
        """Hash, and HashKV: a checksum of all keys at a revision."""
        asked = max(0, getattr(request, "revision", 0))
        checksum = 0

        def add(page: EtcdRangeResult) -> None:
            nonlocal checksum
            pairs = _Pairs()
            for pair in page.pairs:
                fill_pair(pairs.kvs.add(), pair)
            checksum = zlib.crc32(pairs.SerializeToString(), checksum)

        now = await self._store.each_page(EtcdRange(b"\0", b"", revision=asked), add)
        response = _Hash(hash=checksum)
        if hasattr(request, "revision"):
            response.hash_revision = asked or now
            response.compact_revision = await self._compacted()
        return self._identity.response(now, response)

    async def move_leader(self, call: Call, request: Message) -> bytes:
        status = await self._client.inspect()
        voters = [member["id"] for member in status["members"] if member["role"] == "voter"]
        if request.targetID not in voters:
            raise StatusError(statuses.BAD_TRANSFEREE)
        await self._client.change_members(TransferLeadership(request.targetID))
        with statuses.after_effect():
            return self._identity.header(await self._store.revision())

    async def _compacted(self) -> int:
        """The revision of the last compaction, as a watch would be told; -1: there was none."""
        try:
            await self._store.events((NOW.key, None), 0, waits=False)
        except CompactedError as error:
            return error.revision + 1
        return -1

    async def _with_header(self, response: Message) -> bytes:
        return self._identity.response(await self._store.known_revision(), response)
