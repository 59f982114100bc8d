"""The `raycons` command: the public API for a terminal.

main                the entry point, error handling and exit codes
catalog             lists the commands, so that each is imported only when it is used
hints               suggests a command if the user types another tool's name for it
options             kinds of options that the commands share
session             connects a command to Ray and to a cluster
output              prints a result as a table or as JSON

The commands:

clusters            `up`, `down`, `status` and `clusters`
archive_status      `status --archive`
members             `members`
backup              `backup` and `restore`
keyvalue            `kv` and `watch`
locks               `lock`, `elect` and `locks`
queue               `queue`
queue_work          `queue QUEUE -- COMMAND`
batch               `job`
actors              `actors`
state_machine       `skip-call`
transactions        `transactions`
etcd                `etcd`
dashboard           `dashboard`
runtime_env         `runtime-env`
bench/              `bench` and its subcommands
tools/              the demo, the simulator, chaos runs and reports

Their helpers:

local_ray           starts a Ray that outlives `raycons up`
child_process       runs a user's command while this process holds a lock or an item
"""
