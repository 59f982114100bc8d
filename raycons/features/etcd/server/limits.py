"""What clients may ask of one server."""

import dataclasses

from raycons.errors import BadArgument


@dataclasses.dataclass(frozen=True)
class ServerLimits:
    """The bounds on a server's memory, descriptors and patience."""

    # Of one request: etcd's 1.5 MiB, and the 512 KiB that it allows for gRPC.
    message_bytes: int = 2 << 20
    header_bytes: int = 16 << 10  # of one request, before and after HPACK
    # At most half of the descriptors of the process. A new connection replaces an idle one.
    connections: int = 8192
    streams: int = 4096  # open calls on one connection
    # Open calls, unfinished requests and unread responses of all connections. Above it, the
    # connection that holds most loses its largest calls. One finished reply may exceed it.
    buffered_bytes: int = 256 << 20
    handshake_s: float = 10.0  # until TLS and HTTP/2's preface, or the first headers, are complete
    request_s: float = 60.0  # from the first byte of a request message to its last

    def __post_init__(self) -> None:
        for name, value in dataclasses.asdict(self).items():
            if not value > 0:
                raise BadArgument(f"the limit {name} must be above 0, not {value!r}")
