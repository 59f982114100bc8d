"""A member: the pure engine, and the shell that runs it in a Ray actor.

actor          the Ray actor's class
contract       what an engine offers to a shell, or to the simulator
ports          what it needs from them
engine         carries out a replica's effects on store, transport and state machine
serving/       the requests of clients
storage/       the records in the store
protocols      the protocols with a log
proxy_engine   the engine of a proxy leader
caspaxos/      the engine for registers
opening        chooses the engine of a store
origin         reads a cluster's protocol and members from a store
replay         applies entries to a state outside a running member
shell          runs an engine on an event loop
clock          its clock
load           how busy its event loop is
admission      which peers may connect
links          which peers it stays connected to
disk_space     whether the group's disks have room
protocol       the messages between clients and members
codec          their encoding
process/       what runs inside the actor
spec           the actor's arguments and results
ray_support/   finds actors through Ray, and watches processes
monitoring/    status, metrics, logs and traces
"""
