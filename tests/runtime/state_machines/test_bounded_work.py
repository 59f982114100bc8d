"""Reading and sweeping the history, while other keys keep the machine busy."""

import msgspec

from raycons.runtime.state_machines.kv import KeyValueSettings
from raycons.runtime.state_machines.kv.commands import Compact, Put
from raycons.runtime.state_machines.kv.coordination import ChangesPart, GetChanges
from raycons.runtime.state_machines.kv.formats import Replies

from .test_leases import SECOND_US, Group


def test_a_part_of_the_history_counts_the_values_of_other_keys() -> None:
    group = Group(KeyValueSettings(part_work=100, recent_bytes=0))
    for _ in range(5):
        group.do(Put(b"other", bytes(64 * 1024)))
    answer = group.machine.query(msgspec.msgpack.encode((GetChanges(b"a", None, 0, parts=True),)))
    assert type(msgspec.msgpack.decode(answer, type=Replies)[0]) is ChangesPart


def test_the_history_is_swept_while_leases_keep_expiring() -> None:
    group = Group()
    for operation in (Put(b"a", b"1"), Put(b"a", b"2"), Compact(2)):
        group.do(operation)
    group.lease(ttl_us=1)
    group.now_us += SECOND_US
    assert group.machine.has_urgent_work
    group.apply(group.machine.due_command(group.now_us) or b"")
    assert not group.machine.has_urgent_work
