"""How a member serves its clients.

service          handles their requests
proposals        decides when to propose their commands, and those that the state machine has due
command_pacing   backpressure for commands that touch large values
gathering        packs small commands into one entry
linger           decides when a busy leader waits for more commands
window_share     limits a member to its share of the MultiPaxos window
requests         the requests that are waiting for an answer
applier          applies committed entries
bounded_reads    reads that any member answers if its state is recent enough
pending_polls    the long polls of watches and waiting claims
pacing           backpressure for the answers to polls and reads
streams          schedules snapshots, backups and digests
snapshots        sends snapshots to followers
send_window      the pieces of a snapshot in flight
backups          sends copies of the state to clients
digests          computes digests of the state
announced_digests   computes a digest at the same index on all members
archiving        tracks the archive's progress, and the requests that wait for it
management       handles membership changes
separate_roles   requests in MultiPaxos with separate roles
peer_copies      whether the other members can serve a user's object
probes           limits the clients' probes that a replica forwards to the leader
"""
