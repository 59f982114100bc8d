"""Each operation is in the lists that should have it, in the client and in the members.

Several modules treat an operation that they don't name in a default way, so nothing else fails if
a new one is missing there. `TRAITS` has a row for every operation, which makes that a decision.
"""

from collections.abc import Callable
from typing import Any, get_args
from unittest import mock

import msgspec
import pytest
from msgspec import inspect

from raycons.errors import BadArgument
from raycons.features.kv import fencing
from raycons.runtime.client.names import check_names
from raycons.runtime.client.requests.calls import operation_bytes
from raycons.runtime.member.disk_space import adds_data
from raycons.runtime.member.serving import gathering
from raycons.runtime.state_machines.kv import KeyValueMachine, deletion_size, touched_size
from raycons.runtime.state_machines.kv.coordination import FencedWrite, WriteWithTtl
from raycons.runtime.state_machines.kv.etcd.messages import EtcdOperation
from raycons.runtime.state_machines.kv.etcd.operations import EtcdOperations
from raycons.runtime.state_machines.kv.formats import AnyOperation

from .dict_state import DictState
from .test_restored import do

OPERATIONS = {kind.__name__: kind for kind in get_args(AnyOperation)}
LONG = 5000

# The lists, each with whether it has an operation.
LISTS: dict[str, Callable[[type], bool]] = {
    # It can store a value, so members refuse it when their disks are full.
    "adds": lambda kind: adds_data(example(kind)),
    # It can copy deleted values to the history, which needs room on the disks.
    "deletes": lambda kind: kind in vars(deletion_size).values(),
    # It can read or replace large stored values, so members pace it.
    "touches": lambda kind: kind in vars(touched_size).values(),
    # It is frequent and has a small result, so it may share a log entry with other clients.
    "shares": lambda kind: kind in get_args(gathering._Shareable),
    # A client can guard it with `holding=`.
    "fenced": lambda kind: kind in get_args(fencing.Fenced),
    # The client checks the length of its lock's or queue's name.
    "named": lambda kind: has_checked_name(example(kind)),
}
TRAITS = {
    "Put": "adds touches shares fenced",
    "Append": "adds touches fenced",
    "Delete": "deletes touches fenced",
    "Range": "touches",
    "CompareAndSwap": "adds touches shares fenced",
    "Txn": "adds deletes touches fenced",
    "Compact": "",
    "Sweep": "",
    "GrantLease": "",
    "RenewLeases": "",
    "RevokeLease": "touches",
    "ExpireDue": "",
    "Claim": "shares named",
    "Release": "shares",
    "RecordDate": "",
    "PutAttached": "adds touches fenced",
    "Increment": "adds shares fenced",
    "FencedWrite": "adds deletes touches",
    "Push": "adds named",
    "Take": "named",
    "RetryOrDiscardAll": "named",
    "ResumeClaim": "",
    "TakeAnother": "",
    "CancelTake": "",
    "PushDeduplicated": "adds named",
    "DeferredWrite": "adds deletes touches",
    "ApplyDeferred": "",
    "WriteWithTtl": "adds touches fenced",
    "InitRevision": "",
    "EtcdTxn": "adds deletes touches",
    "EtcdCompact": "",
    "EtcdLeaseGrant": "",
    "EtcdLeaseRenew": "",
    "EtcdLeaseRevoke": "touches",
    "EtcdLeaseInspect": "",
    "EtcdLeaseList": "",
    "BorrowPermits": "",
    "AdvanceClock": "",
    "CorrectUsage": "",
    "Enqueue": "adds shares named",
    "FinishItems": "adds shares",
    "RetryOrDiscard": "named",
    "TakeMany": "named",
    "TakeShared": "named",
    "RejectItems": "adds",
    "Postpone": "adds",
    "SetPaused": "named",
    "ExtendClaims": "",
    "FireTimers": "",
    "QueueTransaction": "adds deletes touches",
    "SetSchedule": "adds",
    "ReplaceSchedule": "adds",
    "ResumeSchedule": "",
    "StartSchedule": "",
    "Unschedule": "",
    "Tick": "adds",
    "Call": "adds shares",
    "Install": "",
    "Checkpoint": "",
    "Digests": "",
    "Divergence": "",
    "Skip": "",
    "TryInstall": "",
    "Fetched": "",
    "RunTimer": "",
    "LastCheckpoint": "",
    "Results": "",
    "CopyPart": "",
    "StoppingDivergence": "",
}
# No client estimates their size.
FROM_MEMBERS = {"Digests", "Divergence", "Results", "CopyPart", "StoppingDivergence"}


def example(kind: type) -> Any:
    """An operation with `LONG` bytes in each field that can hold them, and a write as each part."""
    return _value(inspect.type_info(kind))


def _value(info: inspect.Type) -> Any:
    match info:
        case inspect.StructType(cls=kind, fields=fields):
            return kind(**{field.name: _value(field.type) for field in fields})
        case inspect.UnionType(types=choices):
            by_name = {it.cls.__name__: it for it in choices if isinstance(it, inspect.StructType)}
            return _value(by_name.get("Put") or by_name.get("Txn") or choices[0])
        case inspect.VarTupleType(item_type=item):
            return (_value(item),)
        case inspect.TupleType(item_types=items):
            return tuple(map(_value, items))
        case inspect.DictType(key_type=key, value_type=value):
            return {_value(key): _value(value)}
        case inspect.EnumType(cls=kind):
            return next(iter(kind))
        case inspect.BytesType():
            return b"x" * LONG
        case inspect.StrType():
            return "x" * LONG
        case inspect.BoolType():
            return False
        case inspect.IntType() | inspect.FloatType():
            return 1
    raise NotImplementedError(info)


def has_checked_name(operation: AnyOperation) -> bool:
    try:
        check_names(operation, LONG - 1)
    except BadArgument:
        return True
    return False


def test_each_operation_has_a_row() -> None:
    assert TRAITS.keys() == OPERATIONS.keys(), "give the operation a row with the `LISTS` it needs"
    assert {word for row in TRAITS.values() for word in row.split()} == LISTS.keys()


@pytest.mark.parametrize("word", LISTS)
def test_a_list_has_the_operations_whose_rows_say_so(word: str) -> None:
    listed = {name for name, kind in OPERATIONS.items() if LISTS[word](kind)}
    assert listed == {name for name, row in TRAITS.items() if word in row.split()}, "see `LISTS`"


def test_members_decode_what_clients_wrap() -> None:
    def wrapped(wrapper: type) -> set[type]:
        (field,) = (it for it in msgspec.structs.fields(wrapper) if it.name == "operation")
        return {*get_args(field.type)}

    assert {*get_args(fencing.Fenced)} == wrapped(FencedWrite) | {WriteWithTtl}
    assert {*get_args(fencing.Change)} == wrapped(WriteWithTtl)


def test_operation_bytes_covers_the_encoding_of_each_operation() -> None:
    examples = {name: example(OPERATIONS[name]) for name in OPERATIONS.keys() - FROM_MEMBERS}
    assert not [
        name
        for name, it in examples.items()
        if operation_bytes(it) < len(msgspec.msgpack.encode(it))
    ]


def test_the_state_machine_has_a_case_for_each_operation() -> None:
    """An operation without a case would fall through to those of etcd."""
    with mock.patch.object(
        EtcdOperations, "apply", autospec=True, side_effect=EtcdOperations.apply
    ) as etcd:
        for kind in OPERATIONS.values():
            do(KeyValueMachine(DictState()), example(kind))
    assert {type(call.args[1]) for call in etcd.call_args_list} == {*get_args(EtcdOperation)}
