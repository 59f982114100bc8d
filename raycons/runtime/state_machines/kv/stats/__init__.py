"""Statistics for monitoring. Each query takes bounded work, and none changes the state.

messages    the queries and their replies
index       the sorted names and the totals of queues, in memory
statistics  answers the queries
"""
