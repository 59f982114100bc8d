"""The inputs of a batch, and how a later run recognizes them.

iterables  turns the arguments of `map` into one list of inputs, and stops an endless one
matching   finds the unit of each input, and adds new ones
counts     how many inputs of a repeated `map` are done, new and changed
digests    digests of inputs and of their keys
keying     adds keys to a batch that started without them
contents   reuses the results of files with the same bytes
equality   whether two inputs are the same, and where they differ
"""
