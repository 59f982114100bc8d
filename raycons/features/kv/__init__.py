"""The key-value store as programs use it: `cluster.kv()`.

handle         the store for asyncio
blocking       the same for blocking code
entries        the results of reads and transactions
builder        checks keys and values, and builds operations
pages          reads ranges of any size in parts
internal_keys  leaves the keys of raycons itself out of ranges
parts          stores oversized values in parts, and lists the subfolders of a prefix
transactions   conditions, and the steps that depend on them
queue_steps    transactions that change queues, too
fencing        writes that depend on a lock or a lease
watch          the changes of a range, as they happen
watch_feed     the logic of a watch, without I/O
deferred       waits for large operations, which members finish in the background
"""
