"""What runs inside a member's Ray actor.

lifecycle            opens the store, serves, and restarts after a failure
local_store          the store on this host
transports           the transports
status               what the actor reports
disk_watch           monitors the free space, and that the store's files exist
store_checks         reads the store in a child process, for `status --verify`
trace_subscription   records events while a tool asks for them
faults               faults that tests inject
"""
