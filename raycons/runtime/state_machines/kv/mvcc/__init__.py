"""Multi-version storage: the current records of keys, and their history.

versions          writes records
current_records   the current records, as readers see them
ranges            reads pairs, now and at older revisions
undo              the undo log, which leads to earlier records
changes           the changes after a revision, for watches
recent            the latest changes, in memory
pinned            the changes that watches have not received yet
history           older changes, from the store
history_details   the leases of old records, and the order of a transaction's steps
history_size      counts the bytes of the history
compaction        removes old revisions
deferred_puts     executes long transactions in slices
range_deletions   executes long deletions in slices
orphans           keys whose lease has ended
"""
