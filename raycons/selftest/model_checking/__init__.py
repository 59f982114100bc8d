"""Model checking: visits every state of a small system.

explorer      searches a state space for a violation, for dead ends, or for a path
synod         the state space of single-decree Paxos
charts        draws a path as a message sequence chart
"""
