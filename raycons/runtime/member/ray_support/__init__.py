"""What members and their clients need from Ray and from the host.

naming           the names of actors
lookup           finds actors by name
rediscovery      finds the members' addresses
portable         actor classes that other releases can call
releases         refuses to mix this release with one before 0.10.0
local_endpoints  lets programs on the same host find a member without Ray
raylet           exits a member when its Ray node dies
killing          kills an actor's process, and waits for its death
broken_calls     makes calls to a dead actor fail at once
death_notices    recognizes Ray's notices about raycons's dead processes
"""
