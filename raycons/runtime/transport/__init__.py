"""Moves messages between members, and between clients and members: over TCP or Ray actor calls.

Read `contract` first: it defines the interface, and says what is not guaranteed.

    the bytes        wire (frames), handshake (authentication), versions, tls
    over sockets     tcp (members), tcp_client (clients), connection, dialer, links
    on one host      local (Unix sockets), liveness (notices a killed member at once)
    between hosts    remote_liveness (the same, over TCP)
    over Ray         actor, actor_channel, actor_mailbox, actor_clients, fair_queue
    both             fallback_client (actor calls for members whose ports are blocked)
    many clients     reconnect_queue (they take turns), single_flight (they share a lookup),
                     actor_streams (they share actor calls)
    background work  tasks (reports those that die)
    for tests        network_filter (partitions, and lost frames)
"""
