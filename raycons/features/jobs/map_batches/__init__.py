"""Files in, files out: `cluster.map_batches`, a batch whose units are shards of input files.

handle       the job for asyncio
blocking     the same for blocking code
arguments    checks the arguments of `map_batches`
starting     prepares the output folder, and starts the batch
counting     corrects the counts of rows at a start
failures     lists the failed rows
exporting    reads the results in the order of the inputs
preview      `raycons.preview`, which can be imported without Arrow
local_run    its reading and its calls
core/        the decisions, without clock and I/O
output/      the output folder: Parquet, in a folder or a bucket
running/     what runs in Ray's workers
"""
