"""The logic of shards and their output folder, without clock, I/O, Arrow and Ray.

format        the names and records of an output folder, which later versions must open
call_records  which input rows each call in a file got, and how many rows it returned
contract      the interfaces of storage, file formats, the user's function and units
output        reads and writes the files of an output folder
attempt       one attempt of a shard: reads, calls, writes parts, and publishes its file
slots         shares a worker's call slots among its open shards
batching      splits the remaining rows into batches for the function
call_queue    queues these batches, and splits or retries one whose call raised
blame         finds the row or the step that kills workers
conflicts     finds the few results whose types conflict with those of the others
lost_rows     counts the rows of shards that have failed as a whole
ranges        sets of rows
runs          the first step of a job, which finds the work, and the last, which writes `_SUCCESS`
cutting       cuts new inputs into shards, by their rows, the batch size and the workers
inventory     works out which stored results a run can reuse
replaced      keeps replaced results, and restores them
reuse         reuses the results of earlier calls for a new or changed input
matching      finds the rows of earlier calls in an input file
"""
