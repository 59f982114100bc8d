"""`Cluster` and `AsyncCluster`, and the calls that create them. Each method leads to one feature.

blocking            `raycons.start`, `connect`, `restore` and `stop`, and `Cluster`
blocking_features   the locks, queues, steps and jobs of `Cluster`
handle              `AsyncCluster`: keys, backups, pickling and closing
features            the locks, queues, steps and jobs of `AsyncCluster`
file_batches        the method `map_batches` of both classes
monitoring          the methods for status and statistics
members             the methods that change the members and the leader
base                the state that all these methods share
arguments           checks the arguments of `start`
quorums             parses `quorums=`, and derives the number of members from it
lifecycle           starts and stops a cluster with the parts of all features
supervisor          the supervisor's actor, and the services that features run in it
metrics             the service that publishes queue lengths and job progress
references          the pickled form of a handle
passing             rebuilds a handle that was passed to a task or an actor
shared_clients      the clients that such handles share
testing             the cluster behind the pytest plugin, `pytest_raycons`
without_ray         reads the status while Ray's head is down
"""
