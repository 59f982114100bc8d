"""The code that differs between Linux and macOS.

    processes   identifies other processes on this host, and detects their exit
    reaper      a program that runs a command, and then kills all of its processes
    forks       runs work in a copy of this process
    memory      what the host or the container has left
    watchdog    a program that kills its parent if an operation hangs
    python      starts another Python, without imports from the current folder
    own         this process: its clock, memory, processors and limits, and its exit
    disks       syncs that reach the disk, reserved space, and mounts
    sockets     keepalive, and the process at the other end
    notices     publishes data to the user's other processes until this one exits

Some shortcuts exist only on Linux, and are left out elsewhere: io_uring
(`member.storage.kernel_syncer`), and abstract sockets (`transport.local`, `transport.liveness`).
`forks` and `lab.chaos.namespaces` need Linux. Apart from these, no other module reads /proc or
calls libc.
"""

import sys

LINUX = sys.platform == "linux"  # otherwise macOS: Ray has packages for no other Unix
