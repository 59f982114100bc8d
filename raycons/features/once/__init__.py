"""Steps that run only once: `cluster.once`. The name of a step is its idempotency key.

handle          steps for asyncio, and their stored results
blocking        steps for blocking code, and as Ray tasks
arguments       digests of a step's arguments
nesting         finds a step that would wait for its own result
wait_warnings   warns of a durable actor's method that waits long for a step
"""
