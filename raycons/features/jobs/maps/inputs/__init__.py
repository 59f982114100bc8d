"""The inputs of a batch, and how a later run recognizes them.

iterables  makes them of the arguments of `map`
matching   finds the unit of each input, and adds new ones
counts     how many inputs of a repeated `map` are done, new and changed
digests    digests of inputs and of their keys
keying     gives keys to a batch that began without
contents   reuses the results of files with the same bytes
limit      stops inputs that have no end
equality   whether two inputs are the same, and where they differ
"""
