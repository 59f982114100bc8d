"""What the status says about an object, and when a call may be dropped."""

from types import SimpleNamespace
from typing import Any

import pytest

from raycons import BadArgument, ObjectStatus, Refused, ReplicaStatus, Roles
from raycons.features.state_machine.skipping import check_skippable
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.objects import object_notes
from raycons.runtime.cluster.settings import ClusterSettings

STOPPED = ObjectStatus(name="Bank", stopped_at=9, stopped_in="crash", stopped_because="it did")


def status_with(*copies: ObjectStatus | None) -> Any:
    replicas = [
        ReplicaStatus(id=id, state="serving", listed="voter", state_machine=copy)
        for id, copy in enumerate(copies, 1)
    ]
    acceptor = ReplicaStatus(id=7, state="serving", listed="voter", duty="acceptor")
    return SimpleNamespace(replicas=[*replicas, acceptor])


def notes(*copies: ObjectStatus, **settings: Any) -> str:
    cluster = ClusterSpec(name="bank", uuid="", secret=b"", settings=ClusterSettings(**settings))
    return "\n".join(object_notes(cluster, dict(enumerate(copies, 1))))


def test_a_call_is_dropped_only_if_nobody_can_have_its_result() -> None:
    assert check_skippable(status_with(STOPPED, STOPPED), 9) == "crash"
    with pytest.raises(BadArgument, match="no replica has stopped at call 8"):
        check_skippable(status_with(STOPPED), 8)
    for other in (None, ObjectStatus(last_call=3)):
        with pytest.raises(Refused, match=r"replicas \[2\] have not stopped"):
            check_skippable(status_with(STOPPED, other), 9)
    for other in (ObjectStatus(last_call=9), ObjectStatus(stopped_at=9, finished_call=9)):
        with pytest.raises(Refused, match=r"replicas \[2\] have applied"):
            check_skippable(status_with(STOPPED, other), 9)


def test_the_notes_name_the_cause_and_the_remedy() -> None:
    assert notes(ObjectStatus(name="Bank", snapshot_s=0.8, snapshot_pause_s=0.3)) == ""
    assert "Bank.crash, because it did. To drop the call, run `raycons skip-call 9" in notes(
        STOPPED
    )
    restoring = ObjectStatus(stopped_at=9, stopped_in="crash", stopped_because="it did")
    assert "call 9, crash, because" in notes(restoring)
    assert "call 9, Bank.crash, because" in notes(restoring, ObjectStatus(name="Bank"))
    assert "fix their hosts" in notes(STOPPED, ObjectStatus(last_call=9))
    slow = ObjectStatus(name="Bank", slow_methods="train", slow_s=2.0)
    assert "calls of Bank.train took 2.0 s" in notes(slow)
    assert "roles=" in notes(slow)
    assert "roles=" not in notes(slow, roles=Roles())
    large = ObjectStatus(name="Bank", snapshot_bytes=2**26, snapshot_s=8.0, snapshot_pause_s=2.0)
    assert "has 64 MiB and takes 8.0 s, of which calls wait for 2.0 s: keep bulk" in notes(large)
