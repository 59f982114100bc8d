"""A user's own protocol, and a host that runs it without I/O.

node        the base class
request     a client's operation
journal     `persistent` fields, and the records of their changes
copies      finds the stored copies that miss a change
sharing     finds the objects in a class body that simulated members share
values      what a node can send and store
codec       serializes those values, on Ray
inspection  what the code of a class reveals without running
mistakes    errors that show the user's own line
host        calls a node's handlers, and returns their effects to a back end
agreement   checks the decisions and the announced leaders of all members
"""
