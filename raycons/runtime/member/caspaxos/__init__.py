"""A member of a CASPaxos cluster, in which each key is an independent register.

engine            carries out the effects of the roles at the end of each turn
bundles           packs a turn's messages to one member
register_storage  the records of acceptor, proposer and configuration in the store
backlog           requests that wait because the acceptor is busy with large values
service           requests of clients: frames of operations, each on its own register
read_pacing       when there is room for the answer to a large read
probes            lets clients measure this member, without proposing
configurations    the configuration: how it is stored, distributed and changed
reconfiguring     the register that contains the configuration
copying           copies the registers to new voters
tombstones        deleted keys that wait for their collection
listing           lists an acceptor's registers, to compare members
"""
