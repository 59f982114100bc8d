"""The parts of batches that run on Ray.

coordinator       the actors that run the schedulers
jobs              tracks Ray jobs, each of which has its own coordinator
versions          keeps a coordinator and its workers on the same version of raycons
dispatcher        runs a scheduler for each of a coordinator's batches
prints            shows the output of workers that belong to another Ray job
scheduler         hands out the units of one batch
contract          the interface of an executor, and the ways in which a worker can exit
rows              for `map_batches`, sums the row counts and runs the last step
executor          starts and stops the workers
tasks             the Ray tasks and actors that serve as workers
instances         the actors for a class, or for `concurrency`
pending_workers   workers that Ray has not started yet
demand            shows the autoscaler that there is work for more workers
timelines         records the number of finished units over time
nodes             whether a worker has died with its node, and which nodes to avoid
remote_code       applies the options of `ray.remote` to a batch
ray_options       the options of the tasks and actors
variables         passes the values of `env=` to the workers
withholding       keeps the secrets among `env_vars` from being stored
worker            reads inputs, calls the function, and stores results
lanes             makes the calls, sequentially or concurrently
row_runs          passes a whole run to a function that overlaps its units, for `map_batches`
monitor           stores results and statuses, even if a call hangs
watchdog          kills a worker whose call exceeds `at_most`
hooks             lets a worker track its units' waits and rate limit permits
cpus              frees a task's CPU while its unit waits for raycons
cpu_loans         lends a waiting actor's CPU to other batches
permits           takes back unused permits from workers before they are killed
checkpoints       `current_unit()` and its checkpoints
row_unit          the current unit of `map_batches`, with a fencing token
"""
