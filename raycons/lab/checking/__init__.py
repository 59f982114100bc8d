"""`check`: searches for a run in which a protocol is unsafe, and shrinks it to a counterexample.

driver           the public function: runs the seeds, and confirms what they find
contract         the interface of a search
result           what the seeds found and exercised

variant_search   the search for the built-in protocols and their variants
scripts          the faults that it tries
intersection     finds quorums that have no member in common
program          a counterexample's steps as Python code

nodes            the search for a user's own protocol
"""
