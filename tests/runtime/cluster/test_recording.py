"""A trace that `raycons.trace` records of a real cluster."""

import os
import signal

from raycons.trace import Kind, record
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory


def test_the_death_of_a_leader_is_seen_from_outside(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    cluster = cluster_factory.start()
    kv = recordings.wrap(cluster.kv())
    kv.put("a", b"1")
    leader = cluster.status().leader
    dead = cluster.status().replica(leader)
    assert dead is not None
    with record(cluster) as trace:
        kv.put("a", b"2")
        os.kill(dead.pid, signal.SIGKILL)
        kv.put("a", b"3")  # answered by the next leader

    [election] = [one for one in trace.elections if one.leader]
    crash = next(event for event in trace.events if event.kind is Kind.CRASHED)
    assert crash.actor == f"m{leader}" != election.leader
    assert 0 < crash.at_s < election.began_s < trace.end_s
    assert any(e.kind is Kind.ROLE and e.actor == crash.actor and e.text == "leader"
               for e in trace.events)  # fmt: skip
    votes = [event for event in trace.events if event.text == f"vote in term {election.term}"]
    assert {Kind.SENT, Kind.RECEIVED} == {event.kind for event in votes}
    assert any(event.kind is Kind.COMMITTED for event in trace.events)
