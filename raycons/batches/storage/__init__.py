"""The data of batches in the key-value store.

catalogue     the batches of a cluster, by name
spec          the function and the options of a batch
records       its inputs and results
encoding      their stored form
outcomes      what a unit returned or raised, as bytes
selection     the units that a list of inputs selects
result_feed   results in the order in which workers store them
plans         attempts, deaths and runs, for the next scheduler
"""
