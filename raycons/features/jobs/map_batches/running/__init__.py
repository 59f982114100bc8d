"""The parts of `map_batches` that run in Ray's workers.

worker       the function of the batch: runs an attempt of a shard with the real world
pipeline     keeps several shards of a run open
run_thread   lends the run's own thread to the calls
calls        calls the user's function, while the attempt goes on in another thread
conversion   gives it the rows in its `batch_format`, and takes what it returns
passthrough  recognizes the columns that it only passes on
ray_tensors  reads the tensors that Ray Data has written
last_step    completes the output folder after all units
"""
