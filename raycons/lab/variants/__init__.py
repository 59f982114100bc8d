"""Members that differ from those in production: they have changed rules, or slow and cut links.

rules      `Raft` and `MultiPaxos`: the rules that a user can override
replicas   the shipped replicas, with a user's rules
links      the delays and cuts between members
places     the places of members and clients in a table of round trips
emulator   applies these delays and cuts to real connections
located    gives a client the links of a member
runner     runs a member on Ray with such rules and links
"""
