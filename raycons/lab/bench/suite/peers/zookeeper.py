"""ZooKeeper, the coordination service of Hadoop and Kafka: three servers, default settings."""

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

from raycons.lab.bench.suite.peers.contract import Client, Peer
from raycons.lab.bench.suite.peers.processes import LOOPBACK, ProcessGroup, find_program, free_ports
from raycons.lab.bench.suite.peers.zookeeper_client import Session
from raycons.lab.bench.suite.plan import NotInstalled

SERVERS = ("1", "2", "3")
DEBIAN = Path("/usr/share/java")
MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
HEAP = "-Xmx1000m"  # as in ZooKeeper's own script
SETTINGS = """\
tickTime=2000
initLimit=10
syncLimit=5
dataDir={data}
clientPort={port}
clientPortAddress={host}
admin.enableServer=false
4lw.commands.whitelist=srvr
"""


def jars() -> tuple[Path, str]:
    """The directory of ZooKeeper's libraries, and the class path.

    Raises NotInstalled if neither Debian's package nor an unpacked release is found.
    """
    if (DEBIAN / "zookeeper.jar").exists():
        return DEBIAN, f"{DEBIAN / 'zookeeper.jar'}:{DEBIAN / 'slf4j-simple.jar'}"
    script = shutil.which("zkServer.sh")
    if script is None:
        raise NotInstalled(
            "ZooKeeper was not found; on Debian and Ubuntu: apt-get install zookeeper; elsewhere "
            "unpack a release and put its bin on the PATH"
        )
    home = Path(script).resolve().parent.parent
    return home / "lib", f"{home / 'conf'}:{home / 'lib'}/*"


def find_version() -> str:
    """The version, from the name of the library. Raises NotInstalled if something is missing."""
    place, _ = jars()
    find_program("java", "default-jre-headless")
    names = [one.stem.removeprefix("zookeeper-") for one in place.glob("zookeeper-[0-9]*.jar")]
    return names[0] if names else ""


@contextlib.asynccontextmanager
async def serve(processes: ProcessGroup, _: int) -> AsyncIterator[Client]:
    """Start three servers, and a session with their leader."""
    find_version()
    ports = free_ports(3 * len(SERVERS))
    client_ports, quorum = ports[:3], zip(SERVERS, ports[3:6], ports[6:], strict=True)
    ensemble = "".join(f"server.{name}={LOOPBACK}:{one}:{two}\n" for name, one, two in quorum)
    for name, port in zip(SERVERS, client_ports, strict=True):
        data = processes.folder / name
        data.mkdir()
        (data / "myid").write_text(name)
        settings = data / "zoo.cfg"
        settings.write_text(SETTINGS.format(data=data, port=port, host=LOOPBACK) + ensemble)
        processes.start(name, ("java", HEAP, "-cp", jars()[1], MAIN, str(settings)))
    port = await processes.wait_until_ready(lambda: _leader(client_ports))

    loop = asyncio.get_running_loop()
    session = (await loop.create_connection(Session, LOOPBACK, port))[1]
    await session.opened
    nodes: set[bytes] = set()

    def put(key: bytes, value: bytes) -> asyncio.Future[bytes]:
        if key in nodes:
            return session.set(b"/" + key, value)
        nodes.add(key)
        return session.create(b"/" + key, value)

    try:
        yield Client(put, get=lambda key: session.get(b"/" + key))
    finally:
        session.close()


async def _leader(ports: list[int]) -> int | None:
    """The port of the leading server; None while there is none."""
    for port in ports:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        try:
            writer.write(b"srvr")
            if b"Mode: leader" in await reader.read():
                return port
        finally:
            writer.close()
    return None


ZOOKEEPER = Peer(
    name="zookeeper",
    subject="ZooKeeper",
    client="its protocol by our own client, which costs less than kazoo",
    durable="synced to the disks of 2 of 3 servers",
    reads="what the leader had committed (sync, then get)",
    find=find_version,
    serve=serve,
)
