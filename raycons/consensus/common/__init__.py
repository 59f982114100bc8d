"""The parts that the replicas of Raft and MultiPaxos have in common.

state            what a replica has in every role         `ReplicaState`
outbox           effects, and the writes they wait for    `Outbox`
election_timer   when to campaign                         `ElectionTimer`
rounds           the numbers and times of heartbeats      `HeartbeatRounds`
leader           what only a leader has; transfers        `LeaderState`
progress         a leader's record of a peer              `PeerProgress`
window           the messages in flight to a peer         `InflightWindow`
reads            linearizable reads                       `LeaderReads`, `FollowerReads`
changes          changes of members and of the format     `Changes`
degradation      a leader's slow disk or lossy links      `Degradation`

Each part assigns only its own fields. A leader also updates its records of the followers. A part
may read the state or the leader that it was created with, and call their methods.
"""
