"""Connects this process to Ray.

connecting    joins a running Ray, or starts one
addresses     which Ray to join
heads         what listens at an address
nodes         Ray's nodes, and those that may end soon
ray_record    the Ray that `raycons up` started
private_ray   notices the end of another program's Ray
tokens        Ray's token
sigterm       keeps the program's handler for SIGTERM
isolation     an environment without the user's Ray and data, for tests and benches
shipping      sends raycons to workers that lack it
"""
