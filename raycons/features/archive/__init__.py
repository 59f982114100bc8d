"""The archive: a continuous copy of a cluster in a bucket, which survives the loss of all disks.

settings     the argument `archive`
credentials  passes new credentials to a running archiver
core         the logic, without I/O: ownership, the format, writing, reading and cleanup
stores       stores the archive in a folder or a bucket
running      the archiver: the Ray actor that starts a run, and then follows the cluster's log
lifecycle    the calls that `start` and `stop` make to the archiver
progress     shows the progress of a start
copying      turns an archive into a backup, for `restore`

The members' side is in `raycons.runtime.member.serving.archiving`, and `sync` is in
`raycons.runtime.client.syncing`.
"""
