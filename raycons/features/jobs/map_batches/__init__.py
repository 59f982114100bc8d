"""Files in, files out: `cluster.map_batches`, a batch whose units are shards of input files.

handle       the job for asyncio
blocking     the same for blocking code
arguments    checks the arguments of `map_batches`
starting     prepares the output folder, and starts the batch
failures     lists the failed rows
exporting    reads the results in the order of the inputs
preview      `raycons.preview`, which can be imported without Arrow
local_run    reads the rows and calls the function for a preview
core/        the logic, without clock and I/O
output/      the output folder: Parquet, in a folder or a bucket
running/     the code that runs in Ray's workers
"""
