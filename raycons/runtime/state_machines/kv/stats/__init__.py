"""Statistics for monitoring. Each query takes bounded work, and none changes the state.

messages    the queries and their replies
statistics  answers the queries
"""
