"""Backups: a running cluster as one file, and a new cluster from that file.

saving      writes a backup
from_store  writes a backup from the store of a stopped member
file        the format of a backup
restoring   creates a cluster from a backup
source      the Ray actor that reads the file for the new members, and pauses a copy's jobs
"""
