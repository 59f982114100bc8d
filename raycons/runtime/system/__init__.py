"""What differs between Linux and macOS. No other module reads /proc or calls the C library.

    processes   other processes on this host: who they are, and when they end
    reaper      a program that runs a command, and ends all processes of that command
    python      starts another Python, without imports from the current folder
    own         this process: its clock, memory, processors and limits, and its exit
    disks       syncs that reach the disk, reserved space, and mounts
    sockets     keepalive, and the process at the other end
    notices     data that a process shows to its user's other processes while it lives

Some shortcuts exist only on Linux, and are left out elsewhere: io_uring
(`member.storage.kernel_syncer`), and abstract sockets (`transport.local`, `transport.liveness`).
`lab.chaos.namespaces` needs Linux.
"""

import sys

LINUX = sys.platform == "linux"  # otherwise macOS: Ray has packages for no other Unix
