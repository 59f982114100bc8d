"""Finds the Ray that a process should join, or the reason why it cannot.

RAY_ADDRESS has priority, then the Ray that runs the process's cluster on this host, then one that
`raycons up` started here, then one that `ray start` started here.
"""

import contextlib
import os
import socket

from raycons.errors import ClusterError
from raycons.runtime.cluster.ray_connection.heads import (
    ProbeResult,
    accepts_connections,
    split_address,
)
from raycons.runtime.cluster.ray_connection.ray_record import read_ray_record
from raycons.runtime.cluster.ray_connection.tokens import match_auth_mode, restore_auth_mode
from raycons.runtime.cluster.store_holders import holding_ray_address
from raycons.runtime.member.ray_support.local_endpoints import local_endpoints
from raycons.runtime.member.spec import without_run
from raycons.runtime.ray_internals.host import has_node, running_addresses, started_address
from raycons.runtime.ray_internals.process import head_address, raylet_socket
from raycons.util.tasks import wait_until

NODE_S = 5.0  # enough for a node that is just starting
POLL_S = 0.2

_START = "start it, or unset RAY_ADDRESS to use Ray on this host"


def address_to_join(cluster: str = "", path: str | None = None, uuid: str = "") -> str | None:
    """The address for `ray.init` of a Ray that accepts this process; None if there is none to join.

    `cluster` is the one that this process wants to use, and `path` its data root, if known. One
    in memory is found only by its `uuid`, because programs may each have their own of one name.

    Raises ClusterError if RAY_ADDRESS names no Ray, or if the Ray refuses this process.
    """
    restore_auth_mode()
    chosen = os.environ.get("RAY_ADDRESS", "").strip()
    if chosen == "local":
        return None
    if chosen not in ("", "auto"):
        return _check_address(chosen)
    running = holding_ray_address(cluster, path) if cluster else ""
    if uuid and not running:
        running = next((it.head for it in local_endpoints() if without_run(it.uuid) == uuid), "")
    return _any_local_ray(running) if chosen else _first_head(running, *_long_lived_addresses())


def is_long_lived(address: str) -> bool:
    """Whether the Ray at an address to join outlives programs; one that the user names does."""
    is_named = os.environ.get("RAY_ADDRESS", "").strip() not in ("", "auto")
    return is_named or address in _long_lived_addresses()


def is_head_down() -> bool:
    """Whether nothing listens at the head of the Ray that this process has joined.

    Ray itself notices this after a minute. With Ray Client it is not known, so this is False.
    """
    if (head := head_address()) is None:
        return False
    # It is empty during `ray.shutdown`, which waits long for a head that is down.
    return not head or not accepts_connections(*split_address(head))


def is_node_gone() -> bool:
    """Whether the Ray node through which this process has joined has ended, and with it the
    connection. With Ray Client it is not known, so this is False.
    """
    if (path := raylet_socket()) is None:
        return False
    with socket.socket(socket.AF_UNIX) as raylet:
        try:
            raylet.connect(path)
        except ConnectionRefusedError, FileNotFoundError:
            return True
    return False


def _long_lived_addresses() -> tuple[str | None, str | None]:
    """The addresses of the Rays that `raycons up` and `ray start` have started here."""
    record = read_ray_record()
    return record.address if record else None, started_address()


def _any_local_ray(preferred: str) -> str:
    """The first Ray on this host that accepts this process."""
    refusals: list[str] = []
    for address in dict.fromkeys((preferred, *_long_lived_addresses(), *running_addresses())):
        try:
            if (found := _first_head(address)) is not None:
                return found
        except ClusterError as error:
            refusals.append(str(error))
    if refusals:
        raise ClusterError("; ".join(refusals))
    raise ClusterError(
        "RAY_ADDRESS=auto, but Ray is not running on this host: start it with `raycons up` or "
        "`ray start --head`, or unset RAY_ADDRESS so that raycons.start(...) starts it"
    )


def _first_head(*addresses: str | None) -> str | None:
    for address in filter(None, addresses):
        with contextlib.suppress(OSError):
            if match_auth_mode(*split_address(address), ProbeResult.HEAD) is ProbeResult.HEAD:
                return address
    return None


def _check_address(address: str) -> str:
    """An address that the user chose. Raises ClusterError if no driver can join there."""
    named = f"RAY_ADDRESS={address}"
    scheme, separator, rest = address.rpartition("://")
    if scheme in ("http", "https"):
        host = _bracket_ipv6(split_address(rest.partition("/")[0])[0])
        raise ClusterError(
            f"{named} is the address of a dashboard, which accepts Ray jobs (`ray job submit`); "
            f"connect to the head node instead: {host}:6379, unless `ray start` was given another "
            "port"
        )
    if separator and scheme != "ray":
        return address  # an extension of Ray handles this scheme
    host, port = split_address(rest)
    if not host or not 0 < port < 65536:
        usual = "ray://HOST:10001" if scheme else "HOST:6379"
        raise ClusterError(f"{named} needs a host and a port, as in {usual}")
    wanted = ProbeResult.SERVICE if scheme else ProbeResult.HEAD
    try:
        answer = match_auth_mode(host, port, wanted)
    except socket.gaierror as error:
        raise ClusterError(
            f"{named}: this computer cannot find the host {host!r} ({error.strerror}); correct "
            "the name, or use the IP address"
        ) from error
    except OSError as error:
        why = error.strerror or str(error) or type(error).__name__
        raise ClusterError(f"Ray is not responding at {named} ({why}): {_START}") from error
    if answer is not wanted:
        raise ClusterError(f"{named}: {_not_a_head_message(answer, _bracket_ipv6(host), port)}")
    if not scheme:
        _await_node(named, _bracket_ipv6(host))
    return address


def _not_a_head_message(answer: ProbeResult, host: str, port: int) -> str:
    if answer is ProbeResult.WEB:
        return (
            "that is a web server, such as Ray's dashboard; connect to the head node instead: "
            f"{host}:6379, unless `ray start` was given another port"
        )
    if answer is ProbeResult.HEAD:
        return (
            f"that is the head node, not the Ray Client server: set {host}:{port} without ray://, "
            f"or ray://{host}:10001, unless `ray start` was given another port"
        )
    if answer is ProbeResult.SERVICE:
        return (
            f"that service is not a Ray head node; connect to the head node at {host}:6379, "
            "unless `ray start` was given another port, or to the Ray Client server at "
            f"ray://{host}:10001"
        )
    return f"the port accepts connections, but does not respond like Ray: {_START}"


def _await_node(named: str, host: str) -> None:
    """Raise ClusterError if no Ray node runs here: a driver joins through one."""
    if not wait_until(has_node, NODE_S, POLL_S):
        raise ClusterError(
            f"{named} is a Ray cluster that has no node on this host, and a program can only "
            "join through one: run it on one of that cluster's hosts, submit it as a Ray job, "
            f"or set RAY_ADDRESS=ray://{host}:10001"
        )


def _bracket_ipv6(host: str) -> str:
    """The host as it stands before a port: an IPv6 address has brackets there."""
    return f"[{host}]" if ":" in host else host
