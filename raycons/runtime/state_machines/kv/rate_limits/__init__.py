"""Rate limits: a maximum number of permits per sliding window, shared by all clients.

messages         the operations
table            the rate limits of a group, and the clock by which permits age
sliding_window   one rate limit
"""
