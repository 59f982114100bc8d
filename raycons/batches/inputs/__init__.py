"""The inputs of a batch, and how a later run recognizes them.

intake     finds the unit of each input, and adds new ones
digests    digests of inputs and of their keys
equality   whether two inputs are the same, and where they differ
"""
