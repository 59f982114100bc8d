"""The data of batches in the key-value store.

catalogue     the batches of a cluster, by name
spec          the function and the options of a batch
records       its inputs and results
encoding      their stored form
outcomes      what a unit returned or raised, as bytes
selection     the units that a list of inputs selects
leased_keys   the programs that read its inputs, or wait for it
result_feed   results in the order in which workers store them
plans         attempts, deaths and runs, for the next scheduler
"""
