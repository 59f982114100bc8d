"""The decisions about shards and their output folder, without clock, I/O, Arrow and Ray.

format        the names and records of an output folder, which later versions must open
call_records  which input rows each call in a file got, and how many rows it returned
contract      what the decisions need of a store, a file format, a function and a unit
output        reads and writes the files of an output folder
attempt       one attempt of a shard: reads, calls, writes parts, and publishes its file
slots         shares a worker's call slots among its open shards
batching      cuts the rows that are left into the batches of the calls
call_queue the batches that wait for a call, and what follows when one raises
blame         finds the row or the step that ends the workers
conflicts     finds the few results whose types conflict with those of the others
lost_rows  counts the rows of shards that have failed as a whole
ranges        sets of rows
runs          the first step of a job, which finds the work, and the last, which writes `_SUCCESS`
cutting       cuts new inputs into shards, by their rows, the batch size and the workers
inventory     which stored results the first step can use
replaced      sets replaced results aside, and restores them
reuse         turns earlier calls into parts of a new or changed input
matching      finds earlier calls in the rows of an input
"""
