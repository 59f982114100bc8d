"""Writes, reads and watches of the key-value store.

bound          the physical bound of a write
reading        reads at each level
large          how long a large request delays others
watchers       how soon a change reaches its watchers
interference   what many waiters, leases or watches cost the writers
"""
