"""Raft: a replicated log with one leader at a time.

This follows Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", and
Ongaro's dissertation. A replica has no clock and does no I/O. Its driver calls `receive`,
`propose`, `tick` and `durable`, and then `drain`, which returns what to write, send and apply
(`consensus.contract`). The driver is `runtime.member.engine`, both in the simulator and in the Ray
actor, `runtime.member.actor`.

The flow of messages
--------------------

    candidate, then leader      each follower
        |------ PreVote ----------->|   the candidate has lost contact with the old leader
        |<----- PreVoteReply -------|   a majority would vote: the candidate starts a new term
        |------ RequestVote ------->|   each follower votes once per term, for an up-to-date log
        |<----- VoteReply ----------|   a majority has stored its vote: the candidate leads
        |------ Append ------------>|   first a no-op, then the clients' commands
        |<----- Appended -----------|   a majority has stored the entry: it is committed
        |------ Heartbeat --------->|   carries the commit index, as does the next Append
        |<----- HeartbeatReply -----|   a majority still follows: the leader may serve reads

A follower that lacks the preceding entry replies with `AppendRejected`. The leader then backs up
until the logs match, or sends a snapshot if it has compacted those entries. A leader commits the
entries of earlier terms only together with one of its own (figure 8), which is why it starts with a
no-op.

Reading order
-------------

Four files contain the algorithm of the paper's figure 2:

    replica       `RaftReplica`   compares terms, calls each message's handler, changes roles
    election      `Election`      asks for votes, grants them, and counts them
    leader        `Leader`        sends entries and heartbeats, and decides what is committed
    follower      `Follower`      makes the log match the leader's

They share this data:

    state         `RaftState`     the term, the vote, the log and the commit index; their invariants
    log           `Log`           the entries, in memory and on disk
    messages                      the messages above

A replica stores the term, the vote and the log. After a restart, the commit index begins at the
last entry that the stored state machine has applied.

Each change of role is one method of `RaftReplica`. It creates a `Campaign` or a `Leader` when the
role begins, and drops it when the role ends. A campaign that times out is kept for longer, and
`HeartbeatRounds` passes from one `Leader` to the next. The other features are parts of the leader
or the follower, and each part assigns only its own fields:

    progress      `Progress`                             `next` and `match` of one follower
    reads         `RaftReads`                            when a read is safe
    changes       `JointConsensus`                       changes of members
    snapshots     `SnapshotSender`, `SnapshotReceiver`   the state, for a follower far behind
    idleness      `Idleness`                             fewer heartbeats without requests
    congestion    `Congestion`                           when to refuse commands

`consensus.common` has the parts that MultiPaxos uses too: the queue of effects, the election timer,
transfers of leadership, and the handling of bad disks and links.

Departures from the paper
-------------------------

Elections:

- A candidate asks for pre-votes first, so that a replica that returns from a partition cannot
  depose a healthy leader (dissertation, section 9.6).
- Followers campaign as soon as the leader's connection closes, unless a lease forbids it. A crashed
  process is therefore replaced without waiting for a timeout.
- Candidates yield to the latest log and then the lowest id, and the follower with the lowest id has
  a short timer. Random timers alone often split the vote between distant replicas.
- A late vote resumes a campaign that has timed out, because a disk can be slower than any timeout.
- A leader steps down if no majority responds, so that its clients look elsewhere. It also makes way
  if its disk stalls or its links lose messages, because it would slow down the whole group.
- A leader can hand over with `TimeoutNow`, so a planned change costs no timeout (dissertation,
  section 3.10).

Replication and reads:

- Appends are pipelined, and the leader writes to its own disk in parallel. A write therefore waits
  for one round trip and one sync. The leader counts itself only once its own sync has finished.
- A vote names the voter's last entry, so a new leader rarely needs a round trip to find it.
- Followers that a commit doesn't need get their entries slightly later, in batches, to save CPU
  time (`consensus.deferral`). For the same reason, an idle group sends fewer heartbeats.
- A heartbeat is not an empty Append, so its reply doesn't wait for entries to reach the disk.
- Followers serve linearizable reads, too, at an index that they get from the leader. Optional
  leases save the round of heartbeats. They rest on explicit promises not to vote, because an
  election here can begin before the timeout.

Additions for operating a cluster:

- Entries carry the group's time, so that all replicas expire a session at the same index.
- The configuration includes the format of the log, so that members can be upgraded one at a time.
- The paper trusts the disk. Here, a leader retires a follower that has lost entries that it
  acknowledged to this leader, because its vote could elect a candidate that lacks them.
"""
