"""`Cluster` and `AsyncCluster`, and the calls that make them. Each method leads to one feature.

blocking            `raycons.start`, `connect`, `restore` and `stop`, and `Cluster`
blocking_features   its locks, queues, steps and batches
handle              `AsyncCluster`: keys, backups, pickling and closing
features            its locks, queues, steps and batches
file_batches        `map_batches` of both
monitoring          its status and statistics
members             its changes of members and leader
base                what these parts share
arguments           checks the arguments of `start`
quorums             one of them: its form as text, and the number of members that it implies
lifecycle           starts and stops a cluster with the parts of all features
open_transactions   finishes database transactions before a cluster is destroyed
supervisor          the supervisor's actor, and the services that features run in it
metrics             one of them: publishes the lengths of queues and the progress of batches
references          what a handle takes along to another process
passing             the handles that arrive there
shared_clients      their clients
testing             the cluster of the plugin for pytest, `pytest_raycons`
without_ray         the status while Ray's head is away
"""
