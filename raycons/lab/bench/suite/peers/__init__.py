"""The other systems ("peers") that raycons is compared with.

contract           the interface through which all systems get the same load
cases              all peers by name, and their loads
serving            measures these loads on a peer
processes          starts and stops a peer's processes

The systems:

etcd               etcd
grpc_client        a minimal gRPC client for etcd
watching           a minimal client for many etcd watches
redis              Redis
zookeeper          ZooKeeper
zookeeper_client   a minimal ZooKeeper client
syncobj            PySyncObj
syncobj_replica    the program of a PySyncObj replica
ray_actors         a plain Ray actor, the host's physical limit, and raycons through etcd's protocol
"""
