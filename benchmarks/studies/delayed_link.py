"""A second network namespace, behind a link that delays each packet.

A process forwards the packets between two TUN devices, because not every kernel has `netem`. So
TCP sees the whole round trip, which it would not with a proxy. Call `delayed_link` as root of a
network namespace of your own.
"""

import contextlib
import fcntl
import os
import select
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterator

NEAR, FAR = "10.78.0.1", "10.78.0.2"
MTU = 65_000  # with large packets, forwarding costs little
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


@contextlib.contextmanager
def delayed_link(rtt_s: float) -> Iterator[tuple[str, ...]]:
    """Give this namespace the address NEAR; yields the prefix of a command that runs at FAR."""
    near = _open_device(NEAR, FAR)
    command = ["unshare", "--net", sys.executable, __file__, str(near), str(rtt_s / 2)]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, pass_fds=[near]) as forwarder:
        os.close(near)
        assert forwarder.stdout is not None
        if not forwarder.stdout.read(1):
            raise SystemExit("the second network namespace could not be created")
        yield "nsenter", f"--net=/proc/{forwarder.pid}/ns/net"


def _open_device(address: str, peer: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"delayed", IFF_TUN | IFF_NO_PI))
    script = (
        f"address add {address} peer {peer} dev delayed\n"
        f"link set delayed up mtu {MTU} txqueuelen 10000\n"
        "link set lo up\n"
    )
    subprocess.run(["ip", "-batch", "-"], input=script, text=True, check=True)
    return device


def _forward(near: int, delay_s: float) -> None:
    """Forward packets in both directions, until stdin ends."""
    far = _open_device(FAR, NEAR)
    os.write(sys.stdout.fileno(), b"\n")
    packets: deque[tuple[float, int, bytes]] = deque()
    while True:
        wait_s = max(0.0, packets[0][0] - time.monotonic()) if packets else None
        for source in select.select([near, far, sys.stdin.fileno()], [], [], wait_s)[0]:
            if source not in (near, far):
                return
            target = far if source == near else near
            packets.append((time.monotonic() + delay_s, target, os.read(source, MTU)))
        while packets and packets[0][0] <= time.monotonic():
            os.write(*packets.popleft()[1:])


if __name__ == "__main__":
    _forward(int(sys.argv[1]), float(sys.argv[2]))
