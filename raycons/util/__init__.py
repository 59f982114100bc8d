"""Small modules that several layers share.

backoff        exponential backoff
buggify        marks the choices that the simulator may vary
error_groups   groups errors that differ only in their values
formatting     formats counts, sizes, durations and untrusted text for people
grouping       groups items by a key
latency        estimates how long requests take
masking        replaces the secrets in a text with asterisks
nesting        limits the nesting of commands, values and JSON, whatever the stack's size
numeric        converts numbers of any type to `int` and `float`
rtt            estimates a round-trip time, and derives timeouts from it
spreadsheets   keeps text in a CSV file from becoming a formula
structs        copies the attributes of an object into a struct
tasks          waits that the standard library lacks
thread_locks   locks that Ctrl-C cannot leave held
"""
