"""Snapshots of an object, and the comparison of the members' copies.

checkpoints  what happens at a checkpoint: a snapshot is taken, compared and stored
snapshots    takes a snapshot in a forked process, and decides when
threads      recognizes an object that only one thread or process may use
comparison   compares the copy with those of the other members
adoption     replaces all copies with that of one member
"""
