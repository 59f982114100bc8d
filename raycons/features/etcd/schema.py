"""The messages and methods of etcd's v3 protocol, as far as the gateway reads or writes them.

The names and numbers are those of etcd's `rpc.proto`, `kv.proto`, `v3lock.proto` and
`v3election.proto`. The classes are made at import, in a pool of their own: generated code is tied
to a release of `protobuf`, and would collide with that of an etcd client in the same process.

A field is `number:name:type`. `*` repeats it, and `|` makes it one of the message's alternatives.
"""

from typing import Any, NamedTuple

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

Message = Any  # an instance of one of the classes of `message_class`

_ENUMS = {
    "EventType": "PUT DELETE",
    "SortOrder": "NONE ASCEND DESCEND",
    "SortTarget": "KEY VERSION CREATE MOD VALUE",
    "CompareResult": "EQUAL GREATER LESS NOT_EQUAL",
    "CompareTarget": "VERSION CREATE MOD VALUE LEASE",
    "FilterType": "NOPUT NODELETE",
    "AlarmAction": "GET ACTIVATE DEACTIVATE",
    "AlarmType": "NONE NOSPACE CORRUPT",
    "ServingStatus": "UNKNOWN SERVING NOT_SERVING SERVICE_UNKNOWN",
}

_HEADER = "1:header:ResponseHeader"
_MESSAGES = {
    "Empty": "",
    "ResponseHeader": "1:cluster_id:uint64 2:member_id:uint64 3:revision:int64 4:raft_term:uint64",
    "HeaderResponse": _HEADER,
    "KeyValue": """1:key:bytes 2:create_revision:int64 3:mod_revision:int64 4:version:int64
        5:value:bytes 6:lease:int64""",
    # KV
    "RangeRequest": """1:key:bytes 2:range_end:bytes 3:limit:int64 4:revision:int64
        5:sort_order:SortOrder 6:sort_target:SortTarget 7:serializable:bool 8:keys_only:bool
        9:count_only:bool 10:min_mod_revision:int64 11:max_mod_revision:int64
        12:min_create_revision:int64 13:max_create_revision:int64""",
    "RangeResponse": f"{_HEADER} 2:kvs:KeyValue* 3:more:bool 4:count:int64",
    "PutRequest": """1:key:bytes 2:value:bytes 3:lease:int64 4:prev_kv:bool 5:ignore_value:bool
        6:ignore_lease:bool""",
    "PutResponse": f"{_HEADER} 2:prev_kv:KeyValue",
    "DeleteRangeRequest": "1:key:bytes 2:range_end:bytes 3:prev_kv:bool",
    "DeleteRangeResponse": f"{_HEADER} 2:deleted:int64 3:prev_kvs:KeyValue*",
    "Compare": """1:result:CompareResult 2:target:CompareTarget 3:key:bytes 4:version:int64|
        5:create_revision:int64| 6:mod_revision:int64| 7:value:bytes| 8:lease:int64|
        64:range_end:bytes""",
    "RequestOp": """1:request_range:RangeRequest| 2:request_put:PutRequest|
        3:request_delete_range:DeleteRangeRequest| 4:request_txn:TxnRequest|""",
    "ResponseOp": """1:response_range:RangeResponse| 2:response_put:PutResponse|
        3:response_delete_range:DeleteRangeResponse| 4:response_txn:TxnResponse|""",
    "TxnRequest": "1:compare:Compare* 2:success:RequestOp* 3:failure:RequestOp*",
    "TxnResponse": f"{_HEADER} 2:succeeded:bool 3:responses:ResponseOp*",
    "CompactionRequest": "1:revision:int64 2:physical:bool",
    # Watch
    "WatchRequest": """1:create_request:WatchCreateRequest| 2:cancel_request:WatchCancelRequest|
        3:progress_request:Empty|""",
    "WatchCreateRequest": """1:key:bytes 2:range_end:bytes 3:start_revision:int64
        4:progress_notify:bool 5:filters:FilterType* 6:prev_kv:bool 7:watch_id:int64
        8:fragment:bool""",
    "WatchCancelRequest": "1:watch_id:int64",
    "Event": "1:type:EventType 2:kv:KeyValue 3:prev_kv:KeyValue",
    "WatchResponse": f"""{_HEADER} 2:watch_id:int64 3:created:bool 4:canceled:bool
        5:compact_revision:int64 6:cancel_reason:string 7:fragment:bool 11:events:Event*""",
    # Lease
    "LeaseId": "1:ID:int64",
    "LeaseGrantRequest": "1:TTL:int64 2:ID:int64",
    "LeaseResponse": f"{_HEADER} 2:ID:int64 3:TTL:int64",
    "LeaseTimeToLiveRequest": "1:ID:int64 2:keys:bool",
    "LeaseTimeToLiveResponse": f"{_HEADER} 2:ID:int64 3:TTL:int64 4:grantedTTL:int64 5:keys:bytes*",
    "LeaseLeasesResponse": f"{_HEADER} 2:leases:LeaseId*",
    # Cluster and Maintenance
    "Member": "1:ID:uint64 2:name:string 3:peerURLs:string* 4:clientURLs:string* 5:isLearner:bool",
    "MemberListRequest": "1:linearizable:bool",
    "MemberListResponse": f"{_HEADER} 2:members:Member*",
    "AlarmRequest": "1:action:AlarmAction 2:memberID:uint64 3:alarm:AlarmType",
    "AlarmMember": "1:memberID:uint64 2:alarm:AlarmType",
    "AlarmResponse": f"{_HEADER} 2:alarms:AlarmMember*",
    "StatusResponse": f"""{_HEADER} 2:version:string 3:dbSize:int64 4:leader:uint64
        5:raftIndex:uint64 6:raftTerm:uint64 7:raftAppliedIndex:uint64 8:errors:string*
        9:dbSizeInUse:int64 10:isLearner:bool""",
    "HashResponse": f"{_HEADER} 2:hash:uint32",
    "HashKVRequest": "1:revision:int64",
    "HashKVResponse": f"{_HEADER} 2:hash:uint32 3:compact_revision:int64 4:hash_revision:int64",
    "MoveLeaderRequest": "1:targetID:uint64",
    # Auth
    "AuthenticateRequest": "1:name:string 2:password:string",
    "AuthenticateResponse": f"{_HEADER} 2:token:string",
    "AuthStatusResponse": f"{_HEADER} 2:enabled:bool 3:authRevision:uint64",
    "AuthUserGetRequest": "1:name:string",
    "AuthUserGetResponse": f"{_HEADER} 2:roles:string*",
    "AuthUserListResponse": f"{_HEADER} 2:users:string*",
    # Lock and Election
    "LockRequest": "1:name:bytes 2:lease:int64",
    "LockResponse": f"{_HEADER} 2:key:bytes",
    "UnlockRequest": "1:key:bytes",
    "LeaderKey": "1:name:bytes 2:key:bytes 3:rev:int64 4:lease:int64",
    "CampaignRequest": "1:name:bytes 2:lease:int64 3:value:bytes",
    "CampaignResponse": f"{_HEADER} 2:leader:LeaderKey",
    "LeaderRequest": "1:name:bytes",
    "LeaderResponse": f"{_HEADER} 2:kv:KeyValue",
    "ProclaimRequest": "1:leader:LeaderKey 2:value:bytes",
    "ResignRequest": "1:leader:LeaderKey",
    # gRPC's health service
    "HealthCheckRequest": "1:service:string",
    "HealthCheckResponse": "1:status:ServingStatus",
}

# By service: name, request, response, and the paths for JSON below /v3/. `*` marks a stream. The
# gateway refuses the methods without a request, so it reads none of theirs.
_METHODS = {
    "etcdserverpb.KV": """
        Range            RangeRequest            RangeResponse            kv/range
        Put              PutRequest              PutResponse              kv/put
        DeleteRange      DeleteRangeRequest      DeleteRangeResponse      kv/deleterange
        Txn              TxnRequest              TxnResponse              kv/txn
        Compact          CompactionRequest       HeaderResponse           kv/compaction""",
    "etcdserverpb.Watch": """
        Watch            WatchRequest*           WatchResponse*           watch""",
    "etcdserverpb.Lease": """
        LeaseGrant       LeaseGrantRequest       LeaseResponse            lease/grant
        LeaseRevoke      LeaseId                 HeaderResponse    lease/revoke kv/lease/revoke
        LeaseKeepAlive   LeaseId*                LeaseResponse*           lease/keepalive
        LeaseTimeToLive  LeaseTimeToLiveRequest  LeaseTimeToLiveResponse  lease/timetolive \
            kv/lease/timetolive
        LeaseLeases      Empty               LeaseLeasesResponse  lease/leases kv/lease/leases""",
    "etcdserverpb.Cluster": """
        MemberList       MemberListRequest       MemberListResponse       cluster/member/list
        MemberAdd        Empty                   Empty                    cluster/member/add
        MemberRemove     Empty                   Empty                    cluster/member/remove
        MemberUpdate     Empty                   Empty                    cluster/member/update
        MemberPromote    Empty                   Empty                    cluster/member/promote""",
    "etcdserverpb.Maintenance": """
        Alarm            AlarmRequest            AlarmResponse            maintenance/alarm
        Status           Empty                   StatusResponse           maintenance/status
        Defragment       Empty                   HeaderResponse           maintenance/defragment
        Hash             Empty                   HashResponse             maintenance/hash
        HashKV           HashKVRequest           HashKVResponse           maintenance/hashkv
        MoveLeader       MoveLeaderRequest       HeaderResponse  maintenance/transfer-leadership
        Snapshot         Empty                   Empty*                   maintenance/snapshot
        Downgrade        Empty                   Empty                    maintenance/downgrade""",
    "etcdserverpb.Auth": """
        Authenticate     AuthenticateRequest     AuthenticateResponse     auth/authenticate
        AuthStatus       Empty                   AuthStatusResponse       auth/status
        UserGet          AuthUserGetRequest      AuthUserGetResponse      auth/user/get
        UserList         Empty                   AuthUserListResponse     auth/user/list
        AuthEnable            Empty  Empty  auth/enable
        AuthDisable           Empty  Empty  auth/disable
        UserAdd               Empty  Empty  auth/user/add
        UserDelete            Empty  Empty  auth/user/delete
        UserChangePassword    Empty  Empty  auth/user/changepw
        UserGrantRole         Empty  Empty  auth/user/grant
        UserRevokeRole        Empty  Empty  auth/user/revoke
        RoleAdd               Empty  Empty  auth/role/add
        RoleGet               Empty  Empty  auth/role/get
        RoleList              Empty  Empty  auth/role/list
        RoleDelete            Empty  Empty  auth/role/delete
        RoleGrantPermission   Empty  Empty  auth/role/grant
        RoleRevokePermission  Empty  Empty  auth/role/revoke""",
    "v3lockpb.Lock": """
        Lock             LockRequest             LockResponse             lock/lock
        Unlock           UnlockRequest           HeaderResponse           lock/unlock""",
    "v3electionpb.Election": """
        Campaign         CampaignRequest         CampaignResponse         election/campaign
        Proclaim         ProclaimRequest         HeaderResponse           election/proclaim
        Leader           LeaderRequest           LeaderResponse           election/leader
        Observe          LeaderRequest           LeaderResponse*          election/observe
        Resign           ResignRequest           HeaderResponse           election/resign""",
}

_Field = descriptor_pb2.FieldDescriptorProto


def _describe() -> Any:
    file = descriptor_pb2.FileDescriptorProto(name="etcd.proto", package="etcd", syntax="proto3")
    for name, values in _ENUMS.items():
        # Each in a message of its own, because their values share the scope around them.
        enum = file.message_type.add(name=name).enum_type.add(name="Value")
        for number, value in enumerate(values.split()):
            enum.value.add(name=value, number=number)
    for name, fields in _MESSAGES.items():
        described = file.message_type.add(name=name)
        for field in fields.split():
            _add_field(described, *field.split(":"))
    return file


def _add_field(described: Any, number: str, name: str, marked: str) -> None:
    label = _Field.LABEL_REPEATED if marked.endswith("*") else _Field.LABEL_OPTIONAL
    field = described.field.add(number=int(number), name=name, label=label)
    kind = marked.rstrip("*|")
    if kind in _ENUMS:
        field.type, field.type_name = _Field.TYPE_ENUM, f".etcd.{kind}.Value"
    elif kind in _MESSAGES:
        field.type, field.type_name = _Field.TYPE_MESSAGE, f".etcd.{kind}"
    else:
        field.type = _Field.Type.Value(f"TYPE_{kind.upper()}")
    if marked.endswith("|"):
        if not described.oneof_decl:
            described.oneof_decl.add(name="which")
        field.oneof_index = 0


_POOL = descriptor_pool.DescriptorPool()
_POOL.Add(_describe())


def message_class(name: str) -> Any:
    r"""The class of a message.

    >>> message_class("PutRequest")(key=b"a").SerializeToString()
    b'\n\x01a'
    """
    return message_factory.GetMessageClass(_POOL.FindMessageTypeByName(f"etcd.{name}"))


class RpcMethod(NamedTuple):
    """A method of one of the services."""

    path: str  # in gRPC
    request: Any  # the class of its messages
    response: Any
    requests_stream: bool
    responses_stream: bool
    json_paths: tuple[str, ...]  # below /v3/


def _method(service: str, name: str, request: str, response: str, *json_paths: str) -> RpcMethod:
    classes = message_class(request.rstrip("*")), message_class(response.rstrip("*"))
    return RpcMethod(f"/{service}/{name}", *classes, "*" in request, "*" in response, json_paths)


METHODS = {  # by name
    line.split()[0]: _method(service, *line.split())
    for service, lines in _METHODS.items()
    for line in lines.strip().splitlines()
}
