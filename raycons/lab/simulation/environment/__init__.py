"""The simulated clocks, disks and network, with their faults.

clock         a clock that drifts and jumps
disk          a store that is slow, fails, and loses unsynced writes in a crash
network       connections, delays, losses and partitions
discovery     a client's search for members through Ray
"""
