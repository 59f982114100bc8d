"""The key-value store as programs use it: `cluster.kv()`.

handle         the store for asyncio
blocking       the same for blocking code
entries        what reads and transactions return
builder        checks keys and values, and builds operations
pages          reads ranges of any size in parts
parts          values above the size limit
transactions   conditions, and the steps that depend on them
queue_steps    transactions that change queues, too
fencing        writes that depend on a lock or a lease
watch          the changes of a range, as they happen
watch_feed     the same without I/O
deferred       waits for operations that members finish after they have answered
"""
