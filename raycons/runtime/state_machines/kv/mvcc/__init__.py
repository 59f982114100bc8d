"""Versioned pairs: the present records of keys, and their history.

versions          writes them
current_records   the present records, as readers see them
ranges            reads pairs, now and at older revisions
undo              the undo log, which leads to earlier records
changes           the changes after a revision, for watches
recent            the last ones, in memory
pinned            those that watches have not received yet
history           the earlier ones, from the store
history_details   their leases, and the order of a transaction's steps
history_size      counts the bytes of the history
compaction        removes old revisions
deferred_puts     long transactions, which are carried out in slices
range_deletions   long deletions, likewise
orphans           keys whose lease has ended
"""
