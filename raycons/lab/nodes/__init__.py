"""A user's own protocol, and a host that runs it without I/O.

node        the base class
request     a client's operation
journal     `persistent` fields, and the records of their changes
copies      finds changes that a persistent field misses because it holds a copy
sharing     finds the objects in a class body that simulated members share
values      what a node can send and store
codec       serializes those values, on Ray
inspection  analyzes the code of a class without running it
mistakes    errors that show the user's own line
host        calls a node's handlers, and returns their effects to a back end
agreement   checks the decisions and the announced leaders of all members
"""
