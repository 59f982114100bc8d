"""The data of batches in the key-value store.

catalogue            the batches of a cluster, by name
spec                 the function and the options of a batch
keys                 the layout of a batch's keys
records              reads and writes a batch's data, through the `*_records` modules
input_records        the inputs
result_records       the results
error_records        the index of failures by error
origin_records       where and when each result was computed
run_records          the plans and statuses of runs
checkpoint_records   the units' checkpoints
row_records          the row counts and the completion of `map_batches`
encoding             the stored form of lists of inputs, keys and results
outcomes             what a unit returned or raised, as bytes
indexing             assigns failures to error groups, including those stored by earlier releases
selection            the units that a list of inputs selects
leased_keys          shows which programs are supplying inputs or waiting for results
plans                stores attempts, deaths and runs for the next scheduler
"""
