"""What is built on a cluster. Each folder has a feature's handles, logic and Ray actors.

api/              `raycons.start` and `Cluster`, whose methods lead to the features
kv/               the key-value store: `cluster.kv()`
state_machine/    a user's class, replicated by the members: `cluster.state_machine()`
locks/            locks, semaphores, elections and leases
queues/           work queues and schedules
rate_limits/      rate limits that all programs share
once/             steps that run only once: `cluster.once`
jobs/             parallel jobs that resume: `cluster.map` and `cluster.map_batches`
durable_actors/   Ray actors whose state outlives their processes: `raycons.durable`
transactions/     atomic commits across databases: `raycons.transaction`
etcd/             etcd's v3 protocol in front of a cluster
backups/          a cluster as one file
archive/          a continuous copy of a cluster in a bucket

Several features share these:

user_functions/   calls a user's function, with deadlines and retries
buckets/          connects to S3, GCS and Azure
autostart         restarts a feature's actors with their cluster
"""
