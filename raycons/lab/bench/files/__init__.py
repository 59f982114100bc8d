"""Compares `map_batches` with Ray Data, on the same files and with the same function.

functions    the user's functions, which record each call in a journal
program      the user's program, with its own Ray and one of the two systems; `__main__` runs it
site         creates a job's files, and starts and kills its program
measuring    time, memory, stored bytes and repeated work
utilization  how busy an expensive function stays
situations   how each system handles bad rows, edits and a lost cluster
"""
