"""Notices the end of a Ray that another program started for itself, and that this one has joined.

A program waits for a lasting Ray, which an operator or a service manager starts again. A private
Ray ends with its program, and nobody starts it again, so a wait for it would never end.
"""

import contextlib
import socket

from raycons.errors import Unreachable
from raycons.runtime.member.ray_support.lookup import ray_connection_id
from raycons.runtime.ray_internals.process import raylet_socket
from raycons.runtime.system.processes import start_time
from raycons.runtime.system.sockets import peer_process

ENDED = (
    "the Ray instance that this program had joined shut down with the program that started it; "
    "raycons.start resumes a cluster here, and `raycons up` starts one that outlives programs"
)

_joined = b""  # the connection to a private Ray
_raylet = 0  # the process of its node
_raylet_started: int | None = None  # another process may get the same number


def note_private_ray() -> None:
    """Remember that the Ray which this process has just joined is another program's."""
    global _joined, _raylet, _raylet_started
    if (path := raylet_socket()) is None:
        return
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as raylet:
        raylet.connect(path)
        _raylet = peer_process(raylet)
        _raylet_started = start_time(_raylet)
        if _raylet_started is not None:  # it may be invisible, in another container
            _joined = ray_connection_id()


def in_private_ray() -> bool:
    """Whether this process is connected to another program's Ray, which may have ended."""
    return bool(_joined) and _joined == ray_connection_id()


def check_ray_alive() -> None:
    """Raise Unreachable if that Ray has ended. It asks nobody, so every call can afford it."""
    if in_private_ray() and start_time(_raylet) != _raylet_started:
        raise Unreachable(ENDED)
