"""All peers, by their names on the command line."""

from collections.abc import Iterable

from raycons.errors import BadArgument
from raycons.lab.bench.options import PEERS
from raycons.lab.bench.suite.peers.contract import Peer
from raycons.lab.bench.suite.peers.etcd import ETCD
from raycons.lab.bench.suite.peers.ray_actors import ACTOR, BOUND, GATEWAY
from raycons.lab.bench.suite.peers.redis import REDIS
from raycons.lab.bench.suite.peers.syncobj import PYSYNCOBJ
from raycons.lab.bench.suite.peers.zookeeper import ZOOKEEPER

CATALOGUE = {
    peer.name: peer for peer in (GATEWAY, ETCD, ZOOKEEPER, REDIS, *PYSYNCOBJ, ACTOR, BOUND)
}
assert tuple(CATALOGUE) == PEERS


def select_peers(names: Iterable[str]) -> list[Peer]:
    """The peers with these names, without duplicates. Raises BadArgument for an unknown name."""
    unknown = [name for name in names if name not in CATALOGUE]
    if unknown:
        raise BadArgument(f"no peer {unknown[0]!r}; choose from {', '.join(CATALOGUE)}")
    return [CATALOGUE[name] for name in dict.fromkeys(names)]
