"""Parallel jobs that resume after a crash. The code calls a job a batch, its former name.

maps/          `cluster.map`: schedules a function over inputs, and stores each result once
map_batches/   `cluster.map_batches`: a map from input files to output files
input_files/   `raycons.files`: lists and reads files, in folders and in buckets
"""
