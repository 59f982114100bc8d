"""Writes, reads and watches of the key-value store.

bound          the host's physical limit for a write
loads          writes, and reads at each level
large          how long a large request delays others
watchers       how soon a change reaches its watchers
interference   how much many waiters, leases or watches slow down writes
"""
