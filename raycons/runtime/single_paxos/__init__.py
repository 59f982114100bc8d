"""Single-decree Paxos on Ray, with an actor for each acceptor, proposer and learner.

The protocol itself is `raycons.consensus.paxos.synod`. It uses the same stores as a cluster, but
has no log, no leader and no repair.

    blocking    `raycons.synod`, and its handles
    handle      the same for asyncio
    arguments   checks the arguments
    lifecycle   starts the actors
    actors      their classes
    acceptor    the process of an acceptor
    proposer    the process of a proposer
    learner     the process of a learner
    spec        their messages and arguments
    messaging   sends these messages, with delays and losses on request
    recording   writes each process's events to a file, for `chart()`
    hosts       reads these files from all hosts, and deletes the synod's data
"""
