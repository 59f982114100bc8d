"""The simulated clocks, disks and network, with their faults.

clock         a clock that drifts and jumps
disk          a store that is slow, fails, and loses unsynced writes in a crash
torn_writes   tears the end of a log, and reads it with the shipped code
network       connections, delays, losses and partitions
discovery     a client's search for members through Ray
"""
