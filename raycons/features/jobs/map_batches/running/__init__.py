"""The parts of `map_batches` that run in Ray's workers.

worker       the batch's function, which runs an attempt of a shard on real files
pipeline     keeps several shards of a run open
calls        calls the user's function, while the attempt continues in another thread
conversion   converts rows to the function's `batch_format`, and its results back
passthrough  recognizes the columns that the function returns unchanged
ray_tensors  reads the tensors that Ray Data has written
last_step    completes the output folder after all units
"""
