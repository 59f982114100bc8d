"""The parts of batches that run on Ray.

coordinator       the actors that run the schedulers
jobs              tracks Ray jobs, each of which has its own coordinator
versions          keeps a coordinator and its workers on the same version of raycons
dispatcher        runs a scheduler for each of a coordinator's batches
scheduler         hands out the units of one batch
contract          the interface of an executor, and the ways in which a worker can exit
rows              for `map_batches`, sums the row counts and runs the last step
executor          starts and stops the workers
tasks             the Ray tasks and actors that serve as workers
instances         the actors for a class, or for `concurrency`
demand            workers that Ray has not started yet, and placeholders for the autoscaler
timelines         records the number of finished units over time
nodes             whether a worker has died with its node, and which nodes to avoid
remote_code       applies the options of `ray.remote` to a batch
ray_options       the options of the tasks and actors
variables         passes the values of `env=` to the workers
withholding       keeps the secrets among `env_vars` from being stored
worker            reads inputs, calls the function, and stores results
lanes             makes the calls, sequentially or concurrently
monitor           stores results and statuses, even if a call hangs
watchdog          kills a worker whose call exceeds `at_most`
cpus              frees a task's CPU while its unit waits for raycons
cpu_loans         lends a waiting actor's CPU to other batches
permits           takes back unused permits from workers before they are killed
checkpoints       `current_unit()` and its checkpoints
row_unit          the run and the current unit of `map_batches`, with a fencing token
"""
