"""The back ends for a user's `Node` class.

contract       what both back ends add to the usual interface
messages       what nodes and clients send
runner         runs one node: syncs its journal, and then acts on its effects
client         finds a member that serves, and never sends a request twice
simulated      runners and clients in virtual time
actor          a runner as a Ray actor, with a file and sockets
on_ray         the back end that starts those actors
"""
