"""Rate limits: at most so many permits in any window of time, among all clients.

messages         the operations
table            the rate limits of a group, and the clock by which permits age
sliding_window   one rate limit
"""
