"""MultiPaxos: a replicated log in which Paxos chooses the value of each slot.

This follows Lamport, "Paxos Made Simple", section 3. If Paxos is new to you, first read
`paxos.synod`, which chooses a single value. A replica has the same interface as Raft's: it takes
events, and `drain` returns what to write, send and apply (`consensus.contract`). It also uses
Raft's names: `term` is the promised ballot, and `commit` is the end of the chosen prefix.

The flow of messages
--------------------

    candidate, then leader      each acceptor
        |------ Ask --------------->|   the candidate has lost contact with the old leader
        |<----- AskReply -----------|   a quorum would promise: the candidate takes a new ballot
        |------ Prepare ----------->|   phase 1, once for all slots after its chosen prefix
        |<----- Promise ------------|   a quorum has stored its promise: the candidate leads
        |------ Accept ------------>|   phase 2, for many slots at a time
        |<----- Accepted -----------|   a quorum has stored the value: it is chosen
        |------ Heartbeat --------->|   carries the end of the chosen prefix, as does each Accept
        |<----- HeartbeatReply -----|   a quorum still follows: the leader may serve reads

Each promise reports what the acceptor has accepted, so even a candidate with a stale log can lead.
In each slot, the new leader proposes the reported value with the highest ballot, because that one
may already be chosen. It fills the gaps with no-ops. Slots are chosen in any order, and applied in
order. A replica that has missed some sends `CatchUp` to another, and gets `Chosen` or a snapshot.

Reading order
-------------

Four files contain the paper's algorithm:

    replica       `MultiPaxosReplica`   compares ballots, calls each handler, changes roles
    campaign      `Campaign`            phase 1: collects promises, and what they report
    leader        `Leader`              phase 2: proposes values, and counts who accepted them
    acceptor      `Acceptor`            promises ballots, and accepts values

They share the replica's state:

    state         `PaxosState`          the promised ballot, the slots and the commit index

An acceptor stores its promise, its accepted proposals, and a lower bound of the commit index.

Each change of role is one method of `MultiPaxosReplica`. It creates a `Leader` when that role
begins, and drops it when the role ends. The `Campaign` of a ballot is handed on to its leader,
which also needs the promises of later acceptors. `HeartbeatRounds` and `ProxyRouting` pass from
one `Leader` to the next. The other features are parts that own their state:

    election          `Election`          when to campaign; pre-votes
    learner           `Learner`           catching up
    snapshots         `SnapshotSender`, `SnapshotReceiver`
    reads             `PaxosReads`        when a read is safe
    reconfiguration   `Reconfiguration`   changes of members
    delegation        `Delegation`        phase 2 through proxy leaders
    isolation         `Isolation`         a leader that reaches no replica

`consensus.common` has the parts that Raft uses too. The remaining files are small and independent:

    messages      the messages above
    ballots       a round and an id in one number
    slots         the chosen prefix, and the open slots
    eras          slots with the same acceptors
    interpreter   what a chosen entry means
    clock         the time of new entries
    progress      a leader's view of a peer
    proxy         a proxy leader, which has no disk

Departures from the paper
-------------------------

- The paper leaves elections open. These use Raft's timers and its pre-vote (`Ask`), and rivals
  yield to the lowest id, so that proposers don't keep preempting each other.
- Quorums need not be majorities, because only those of different phases must intersect (Flexible
  Paxos). A smaller quorum for writes then requires a larger one for elections.
- A promise arrives in pieces, because it can contain much of the log.
- The leader announces only where the chosen prefix ends, which saves a message per slot. A follower
  concludes that a value there is chosen only if it accepted the value in that leader's ballot.
- Acceptors compact their logs, to bound their size. A candidate that lacks a compacted slot must
  catch up before it leads, or it would mistake that slot for a gap.
- Reads take no slot, so they write nothing. A round of heartbeats or a lease confirms the leader.
- As in the paper, a new configuration takes effect `window` slots later (the paper's alpha). The
  leader also waits until a quorum of the new acceptors has all earlier slots, so that the old
  acceptors can be shut down.
- An old leader's entry has no effect if it follows a newer leader's entry in the log, as if Raft
  had overwritten it. Its timestamp could make keys and leases expire early (`interpreter`).

Leadership transfer, deferred followers, the handling of bad disks and links, and format upgrades
work as in `consensus.raft`, which gives the reasons.

Separate roles
--------------

By default, each member plays all roles. With separate roles (`Duty`), proxy leaders run phase 2 to
relieve the leader (Whittaker and others, "Scaling Replicated State Machines with
Compartmentalization"), and "replica" means a member that applies commands and serves clients:

    leader --Relay--> proxy --Accept--> acceptors --Accepted--> proxy --Chosen--> replicas
                                                                      --Settled-> leader

Without proxy leaders, a write takes one message delay less:

    leader --Accept--> acceptors --Accepted--> leader --Chosen--> replicas

In both forms, acceptors have no state machine, and replicas have no vote. These rules follow:

- Replicas learn chosen values from proxy leaders, perhaps before the leader does. So a read waits
  for everything that the leader had proposed when the read was confirmed (`PaxosReads`).
- Other members may also learn first that a change of acceptors is chosen, and elect another leader.
  The leader serves no read while that is possible, not even by lease (`knows_past`).
- An acceptor has no state that could replace its log. It discards a slot only when a majority of
  the replicas has applied it and has the result on disk. So its log grows while they are down.
- A proposer has only its ballots on disk. It keeps a slot in memory until a quorum of phase 2
  knows that the slot is chosen.
- Members discard slots because of what acceptors and replicas report, so these reports must hold
  after a power failure. Each of their writes therefore records the end of the chosen prefix, and
  they never report more than they have recorded.
"""
