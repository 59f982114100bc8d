"""The data of batches in the key-value store.

catalogue            the batches of a cluster, by name
spec                 the function and the options of a batch
keys                 the keys of its data
records              reads and writes them, with the next seven
input_records        its inputs
result_records       its results
error_records        which of its failures have which errors
origin_records       where and when they were computed
run_records          the plans and statuses of its runs
checkpoint_records   the checkpoints of its units
row_records          the rows of its units, and its end, if it has an output
key_lists            the stored form of the keys of inputs
encoding             the stored form of inputs and results
outcomes             what a unit returned or raised, as bytes
indexing             finds the groups of failures, also of those from earlier releases
selection            the units that a list of inputs selects
leased_keys          the programs that read its inputs, or wait for it
result_feed          results in the order in which workers store them
plans                attempts, deaths and runs, for the next scheduler
"""
