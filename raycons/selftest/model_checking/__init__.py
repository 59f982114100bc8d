"""Model checking: visits every state of a small system.

explorer      searches a state space for a violation
state_graph   all states and transitions, for other questions
interning     replaces values with numbers, to keep states small
synod         the state space of single-decree Paxos
charts        draws a path as a message sequence chart
synod_chart   draws a counterexample of single-decree Paxos
"""
