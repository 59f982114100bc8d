"""Batches: durable parallel maps (`cluster.map`), which survive programs, workers and Ray's head.

handle       a batch for asyncio
blocking     the same for blocking code
arguments    checks the arguments of `map`
opening      starts or finds one for a program
starting     creates a batch, or finds the one of this name
publishing   lets its units run while inputs are read
inputs/      stores the inputs, and recognizes them in a later run
code/        stores the function, and recognizes changes of it
storage/     the keys of a batch
core/        decides what runs next, without clock and I/O
running/     the coordinator and the workers on Ray
results      the results, for a loop that waits
reading      reads them in order, or as they come
tables/      the results with their inputs: pairs, a DataFrame, a file
waiting      what follows from a program's waiting
exit_notice  the line of a program that leaves a batch unfinished
liveness     whether the missing results can still come
pauses       stops a batch that cannot go on as it is
failures     lists failed units, and runs them again
errors       their errors as text and in groups, for monitoring
provenance   which version of the function computed which results
progress     how far a batch is
polling      follows that to the end
bar          shows that
summing      counts its results without reading all pages
running_units   which units run now
units        one unit, and the latest results, for monitoring
"""
