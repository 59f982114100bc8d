"""The decisions about shards and their output folder, without clock, I/O, Arrow and Ray.

format     the names and records of an output folder, which later versions must open
contract   what the decisions need of a store, a file format, a function and a unit
output     reads and writes the files of an output folder
attempt    one attempt of a shard: reads, calls, writes parts, and publishes its file
batching   cuts the rows that are left into the batches of the calls
blame      finds the row or the step that ends the workers
conflicts  finds the few results whose types conflict with those of the others
ranges     sets of rows
runs       the first step of a job, which finds the work, and the last, which writes `_SUCCESS`
"""
