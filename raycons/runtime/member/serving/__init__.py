"""How a member serves its clients.

service          handles their requests
command_pacing   when a command that touches large values enters the log
gathering        which commands share an entry
linger           when a busy leader waits for more of them
window_share     when MultiPaxos has too few slots for them
requests         those that wait for an answer
applier          applies committed entries
bounded_reads    reads that any member answers
pending_polls    questions that wait for news
pacing           when there is room for their answers, and those of reads
streams          schedules the readers of whole states
snapshots        whole states for followers
send_window      the pieces of a snapshot in flight
backups          whole states for clients
digests          digests of whole states
announced_digests   those at an index that a client has announced
archiving        whom a cluster with an archive serves, and who waits for that
management       changes of the members
separate_roles   requests in MultiPaxos with separate roles
probes           which probes of clients a replica passes on to the leader
"""
