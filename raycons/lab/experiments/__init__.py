"""One experiment on two back ends: in virtual time, and on Ray.

experiment      the public class
spec            checks its arguments
faults          the methods that inject faults, which `raycons.trace.simulate` shares
steps           the record of these steps
membership      the requests that add and remove a member
workload        the clients' operations, and their timing
calls           the record of their operations
objects         the clients and the check of a user's class

contract        the interface of a back end
simulated_base  virtual time, network and disks for any protocol
simulated       the built-in protocols on that base
safety          the papers' safety properties, which that back end checks
ray_base        actors, placement and signals for any protocol
ray_member      the driver's view of one member
ray_clients     the clients' clock and connections
ray_node        detects the death of a Ray node
on_ray          the built-in protocols on that base
actor           the Ray actor of such a member
node_backends   a user's `Node` class on both bases

results         tables, verdict and picture, from a back end or a saved record
tables          converts rows to a DataFrame
terms           terms and ballots as values that sort; pickled tables name this module
saved           an experiment's record, and its file
explanations    the critical path of each operation
outages         the periods in which clients waited
elections       the phases of elections, and the steps that led to them
verdict         the result of a check, which needs no search for puts of unique values
picture         roles, faults, throughput and latency over time
log_grid        the logs, as in the figures of the Raft paper
"""
