"""Files as the inputs of a job, in folders and in buckets.

listing      `raycons.files`: the files that a pattern, a folder or a list names
patterns     which paths a pattern matches, and which names are hidden
file         one version of one file, which a worker can open
versions     identifies a version of a file
contents     how `map` recognizes a file by its bytes
folders      lists and reads the local file system
buckets      lists and reads S3, GCS and Azure, with the archive's settings
ranges       caches and prefetches parts of a table in a bucket
visibility   checks that Ray's nodes can see the program's local files
tables       the rows of Parquet, JSON Lines and CSV; only this needs pyarrow
"""
