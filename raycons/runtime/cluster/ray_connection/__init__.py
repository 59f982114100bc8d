"""Connects this process to Ray.

connecting    joins a running Ray, or starts one
addresses     decides which Ray to join
heads         checks what is listening at an address
nodes         Ray's nodes, and those that may shut down soon
ray_record    the Ray that `raycons up` started
private_ray   detects the shutdown of a Ray that another program started
ray_client    makes Ray Client work like a driver
tokens        Ray's token
sigterm       keeps the program's handler for SIGTERM
isolation     hides the user's Ray and data from tests and benchmarks
shipping      sends raycons to workers that lack it
"""
