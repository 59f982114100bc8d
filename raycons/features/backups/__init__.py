"""Backups: a running cluster as one file, and a new cluster from that file.

saving      writes a backup
from_store  writes one from the store of a stopped member
file        their format
restoring   creates a cluster from a backup
source      the Ray actor that reads the file for the new members
pausing     pauses batches and schedules in a copy with another name
"""
