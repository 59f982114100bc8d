"""A member's store: an ordered map of bytes with atomic batches, in memory or on disk.

contract       the interface, and what survives a crash
memory         the store in memory
rocks          the store on disk: RocksDB behind a write-ahead log
wal            the write-ahead log
wal_mark       records how far that log was synced, to detect a lost tail
tuning         the settings of RocksDB
garbage        frees the space of deleted data
free_space     measures the free space, and keeps a reserve for a full disk
failures       translates the errors of RocksDB and the operating system
integrity      reads the tables and the log of a store that is in use, to find damage
faulty         a store with a slow, hung or failing disk, for tests

directory      creates, opens and locks the directory of a store
copying        copies a store, without changing the original
incarnations   counts how often a store was opened, so that peers recognize an old copy
host           a host's data root and id
clones         hosts that share an id because they were made from one image
filesystem     refuses file systems that other hosts can write
permissions    keeps other users out of a data root
"""
