"""A member: the pure engine, and the shell that runs it in a Ray actor.

actor          the Ray actor's class
contract       the interface of an engine, for a shell or the simulator
ports          the interfaces through which an engine sends, syncs and reports
engine         executes a replica's effects on the store, transport and state machine
serving/       handles the requests of clients
storage/       the records in the store
protocols      the parts that differ between Raft and MultiPaxos
proxy_engine   the engine of a proxy leader
caspaxos/      the engine of CASPaxos
opening        selects the engine for a store
origin         reads a cluster's protocol and members from a store
replay         applies entries to a state outside a running member
shell          runs an engine on an event loop
clock          a monotonic clock that includes suspensions
load           measures how busy the event loop is
admission      decides which peers may connect
links          decides which peers to stay connected to
disk_space     decides whether the group's disks have room
protocol       the messages between clients and members
codec          their encoding
process/       the process inside the actor
spec           the actor's arguments and results
ray_support/   finds actors through Ray, and watches processes
monitoring/    status, metrics, logs and traces
"""
