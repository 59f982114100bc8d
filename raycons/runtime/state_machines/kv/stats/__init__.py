"""Statistics for monitoring. Each question takes bounded work, and none changes the state.

messages    the questions and their replies
index       the sorted names and the totals of queues, in memory
statistics  answers the questions
"""
