"""The archive: a copy of everything in a bucket, from which a cluster continues without its disks.

settings     the argument `archive`
credentials  the keys that a start brings to a running archiver
core         the decisions, without I/O: claims, the format, what is written, read and deleted
stores       a folder, and the buckets of clouds
running      the archiver: the Ray actor that starts a run, and then follows the cluster's log
lifecycle    what `start` and `stop` ask of the archiver
progress     what a start shows meanwhile
copying      what `restore` does with an archive

The members' part is `raycons.runtime.member.serving.archiving`, and `sync` is
`raycons.runtime.client.syncing`.
"""
