"""Virtual hosts in network namespaces, each with its own address, connected by a bridge.

The bridge is in its own namespace, so the network and the firewall rules of this computer stay
unchanged. Names contain the id of the process that created them. This needs Linux, root, `ip` and
`iptables`.

A cut drops all packets between a host and the others, like a broken cable: connections stay open,
but nothing arrives.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Literal, Self

from raycons.errors import ClusterError

Chain = Literal["INPUT", "OUTPUT"]
BOTH_WAYS: tuple[Chain, ...] = ("INPUT", "OUTPUT")

PREFIX = "raycons"
SUBNET = "10.77.0."  # invisible outside the namespaces
SUBNET_6 = "fd00:77::"
INTERFACE = "eth0"


def missing_requirement(*tools: str) -> str:
    """Why this computer cannot have virtual hosts; empty if it can.

    `tools` are the required programs; the default includes those for cuts.
    """
    if not sys.platform.startswith("linux"):
        return "network namespaces exist on Linux only"
    if os.geteuid() != 0:
        return "network namespaces need root"
    absent = [tool for tool in tools or ("ip", "iptables") if shutil.which(tool) is None]
    return f"{' and '.join(absent)} not found in PATH" if absent else ""


class Namespaces:
    """Virtual hosts, which are removed after the `with` block together with their processes.

    Args:
        count: the number of hosts.
        subnet: the prefix of their addresses, `SUBNET` or `SUBNET_6`.
    """

    def __init__(self, count: int, subnet: str = SUBNET) -> None:
        self._length = 64 if ":" in subnet else 24
        self._switch = f"{PREFIX}-{os.getpid()}-switch"
        self._names = {
            f"{subnet}{number}": f"{PREFIX}-{os.getpid()}-{number}"
            for number in range(1, count + 1)
        }

    @property
    def addresses(self) -> tuple[str, ...]:
        return tuple(self._names)

    def __enter__(self) -> Self:
        reason = missing_requirement("ip")
        if reason:
            raise ClusterError(f"this computer cannot run virtual hosts: {reason}")
        _remove_stale()
        try:
            _ip("netns", "add", self._switch)
            _ip("-n", self._switch, "link", "add", "bridge", "type", "bridge")
            _ip("-n", self._switch, "link", "set", "bridge", "up")
            for address in self.addresses:
                self._connect_to_bridge(address)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for name in [*self._names.values(), self._switch]:
            if name in _existing_namespaces():
                _remove(name)

    def _connect_to_bridge(self, address: str) -> None:
        name = self._names[address]
        port = f"port{name.rpartition('-')[2]}"
        _ip("netns", "add", name)
        _ip("-n", name, "link", "set", "lo", "up")
        peer = ("peer", "name", port, "netns", self._switch)
        _ip("-n", name, "link", "add", INTERFACE, "type", "veth", *peer)
        _ip("-n", self._switch, "link", "set", port, "master", "bridge", "up")
        # Skip the check for duplicate addresses, which takes a second with IPv6.
        alone = ("nodad",) if self._length == 64 else ()
        _ip("-n", name, "address", "add", f"{address}/{self._length}", "dev", INTERFACE, *alone)
        _ip("-n", name, "link", "set", INTERFACE, "up")
        # Ray determines its own address from the default route.
        family = "-6" if self._length == 64 else "-4"
        _ip("-n", name, family, "route", "add", "default", "dev", INTERFACE)

    def command(self, address: str, *words: str) -> list[str]:
        """A command line that runs the command `words` on a host."""
        return ["ip", "netns", "exec", self._names[address], *words]

    def cut(self, address: str, chains: Sequence[Chain]) -> None:
        """Drop the packets to this host (INPUT) or from it (OUTPUT)."""
        for chain in chains:
            _run(self.command(address, "iptables", "-w", "-I", *_rule(chain)))

    def heal(self, address: str, chains: Sequence[Chain]) -> dict[Chain, int]:
        """Stop dropping packets; returns how many were dropped."""
        dropped = {chain: self._dropped(address, chain) for chain in chains}
        for chain in chains:
            if dropped[chain] is not None:
                _run(self.command(address, "iptables", "-w", "-D", *_rule(chain)))
        return {chain: count or 0 for chain, count in dropped.items()}

    def _dropped(self, address: str, chain: Chain) -> int | None:
        """The number of packets that our rule dropped; None if there is no rule."""
        listed = _run(self.command(address, "iptables", "-w", "-v", "-S", chain))
        found = re.search(r"-c (\d+) \d+ -j DROP", listed)
        return None if found is None else int(found.group(1))

    def kill(self, address: str) -> None:
        """End all processes of a host, as a power failure does."""
        _kill(self._names[address])

    @contextlib.contextmanager
    def entered(self, address: str) -> Iterator[None]:
        """Let this thread, and the threads that it starts, use the network of a host."""
        with open("/proc/thread-self/ns/net", "rb") as before:
            with open(f"/run/netns/{self._names[address]}", "rb") as inside:
                os.setns(inside, os.CLONE_NEWNET)
            try:
                yield
            finally:
                os.setns(before, os.CLONE_NEWNET)


def _rule(chain: Chain) -> tuple[str, ...]:
    """The rule that drops all packets between hosts, but none within a host."""
    return chain, "-i" if chain == "INPUT" else "-o", INTERFACE, "-j", "DROP"


def _existing_namespaces() -> set[str]:
    return {line.split()[0] for line in _ip("netns", "list").splitlines() if line.strip()}


def _remove_stale() -> None:
    """Remove the namespaces of processes that were killed."""
    for name in _existing_namespaces():
        found = re.fullmatch(rf"{PREFIX}-(\d+)-\w+", name)
        if found is not None and not Path(f"/proc/{found.group(1)}").exists():
            _remove(name)


def _remove(name: str) -> None:
    _kill(name)
    _ip("netns", "delete", name)


def _kill(name: str) -> None:
    for pid in map(int, _ip("netns", "pids", name).split()):
        if pid != os.getpid():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def _ip(*words: str) -> str:
    return _run(["ip", *words])


def _run(command: list[str]) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise ClusterError(f"{' '.join(command)}: {(done.stderr or done.stdout).strip()}")
    return done.stdout
