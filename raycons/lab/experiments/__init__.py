"""One experiment on two back ends: in virtual time, and on Ray.

experiment      the public class
spec            its checked arguments
faults          its steps, which `raycons.trace.simulate` shares
steps           their record
membership      the requests that add and remove a member
workload        what its clients ask, and when
calls           the record of their operations

contract        what a back end provides
simulated_base  virtual time, network and disks for any protocol
simulated       the built-in protocols on that base
safety          the papers' safety properties, which that back end checks
ray_base        actors, placement and signals for any protocol
ray_member      one of its members, as the driver sees it
ray_clients     its clients' clock, connections and locations
on_ray          the built-in protocols on that base
actor           one of their members, in its own process
node_backends   a user's `Node` class on both bases

results         tables, verdict and picture, from a back end or a saved record
saved           that record, and its file
outages         the periods in which clients waited
elections       the phases of elections, from events and operations
terms           terms and ballots as values that sort
causes          the step that led to an election
verdict         the result of a check
zones           its fast check for puts of unique values
picture         roles, faults, throughput and latency over time
log_grid        the logs, as in the figures of the Raft paper
"""
