"""Batches: durable parallel maps (`cluster.map`), which survive programs, workers and Ray's head.

handle       a batch for asyncio
blocking     the same for blocking code
arguments    checks the arguments of `map`
opening      the entry points of `cluster.map` and `cluster.job`
starting     creates a batch, or finds the one of this name
publishing   stores the spec early, so units can run while inputs are still being read
inputs/      stores the inputs, and recognizes them in a later run
code/        stores the function, and detects changes to it
storage/     the stored data of a batch
core/        decides what runs next, without clock and I/O
running/     the coordinator and the workers on Ray
results      iterates over the results, and waits for missing ones
reading      reads results in the order of their inputs, or of their completion
tables/      the results with their inputs: pairs, a DataFrame, a file
waiting      registers a waiting program, which sees output and keeps a non-detached batch alive
exit_notice  prints a notice when a program exits before its batch has finished
liveness     checks whether the missing results can still arrive
pauses       pauses a batch that cannot continue
failures     lists failed units, and runs them again
errors       groups and formats errors, for monitoring
provenance   which version of the function computed which results
progress     a batch's progress and rate
polling      polls the progress until the batch ends
bar          the progress bar
summing      counts results without reading all pages
running_units   lists the units that are running
units        one unit, and the latest results, for monitoring
"""
