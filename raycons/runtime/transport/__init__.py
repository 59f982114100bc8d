"""Moves messages between members, and between clients and members: over TCP or Ray actor calls.

contract              the interface, and what it does not guarantee; read it first
settings              limits and delays

The bytes:

wire                  frames, and their parser
frame_receiver        checks the frames before their handler gets them
handshake             both sides authenticate each other
versions              the protocol version that both sides use
tls                   TLS, with Ray's certificates

Over sockets:

tcp                   a member's side
tcp_client            a client's side
connection            one TCP connection
blocking_connection   a connection that a thread uses without an event loop
dialer                keeps a connection to one address alive
links                 a member's connections with one peer, and when that peer counts as lost
local                 Unix sockets between the processes of one host
liveness              notices at once that a member on this host was killed
remote_liveness       notices at once that a member on another host was killed
ports                 finds a free port
resolving             connects to a host by its name
files                 reserves file descriptors for the store

Over Ray actor calls:

actor                 the transport
actor_channel         a connection to one actor
actor_mailbox         the frames that wait for one caller
actor_clients         a member's side of its clients
actor_streams         lets the clients of a process share a channel
fair_queue            a queue for each of those clients

For both:

fallback_client       uses actor calls for members whose ports are blocked
deferred_client       chooses a client's transport once the members are known
reconnect_queue       spaces out the reconnections of a process's clients
clients               ids for the connections of clients
turn                  batches the work of one event loop iteration
threads               calls Ray without blocking the loop
tasks                 reports background tasks that fail
counters              counts traffic and rejected connections
network_filter        partitions and lost frames, for tests
"""
