"""Limits and delays of a transport; names include the units."""

import msgspec

from raycons.config import MIB


class TransportSettings(msgspec.Struct, frozen=True):
    """The limits of all queues and waits of a transport."""

    max_frame_bytes: int = 16 * MIB  # the largest body; both buffers below must hold one
    peer_buffer_bytes: int = 32 * MIB  # for one peer; further messages are dropped
    client_buffer_bytes: int = 32 * MIB  # for one client; beyond it the client is disconnected
    max_strangers: int = 512  # unauthenticated connections
    handshake_deadline_s: float = 2.0
    connect_timeout_s: float = 2.0
    first_backoff_s: float = 0.01  # before the second attempt to connect; doubles with each one
    max_backoff_s: float = 0.5
    refused_backoff_s: float = 5.0  # the longest pause of a client that a member refused
    dead_host_s: int = 10  # a connection ends if sent bytes stay unacknowledged for this time
