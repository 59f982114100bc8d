"""The search for bugs in a user's own protocol, a `Node`. It schedules single messages.

faults          the public class for a fault model
specification   a protocol with its fault model and its predicates
links           which deliveries the model allows
cluster         executes steps, and makes no choices itself
history         the clients' requests, and whether their results are linearizable
schedules       random orders of messages, timers, requests and crashes
leader_changes  a further schedule, for bugs that need several leaders
ticks           skips idle timer ticks, and merges them for shrinking
members_down    runs in which members stay down, and may lose their last messages
healthy         a run without faults, which detects endless and needless elections
progress        ends the faults, and demands that the cluster converges and serves again
shrinking       removes the steps that a violation does not need
prints          captures what handlers print
fields          a node's fields as text, including those of its helper objects
recording       a cluster that records its run for the player
transcript      describes steps: as text, in a diagram, and on a page
scenario        the public class that takes steps by hand
search          the entry point for `check`
"""
