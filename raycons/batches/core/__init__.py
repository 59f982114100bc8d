"""The decisions about a batch, without clock, I/O and Ray.

planner       which units run next
execution     what a worker does with its units
done_bitmap   which units of a page have a result
bitmaps       sets of units, as the bits of an integer
"""
