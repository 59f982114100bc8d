"""MultiPaxos, with one file for each duty of a replica. `replica` combines and lists them.

With separate roles (`Duty`), no member has both the log and the state. That takes these rules:

- Replicas learn chosen values from proxy leaders, perhaps before the leader does. So a read waits
  for everything that the leader had proposed when the read was confirmed (`may_be_answered`).
- Other members may also learn first that a change of acceptors is chosen, and elect another leader.
  The leader serves no read while that is possible, not even by lease (`Reads.knows_past`).
- An acceptor has no state that could replace its log. It discards a slot only when a majority of
  the replicas has applied it and has the result on disk. So its log grows while they are down.
- A proposer has only its ballots on disk. It keeps a slot in memory until a majority of the
  acceptors knows that the slot is chosen.
- Members discard slots because of what acceptors and replicas report, so these reports must hold
  after a power failure. Each write of theirs records up to which slot everything is chosen, and
  they report no more than that.
"""
