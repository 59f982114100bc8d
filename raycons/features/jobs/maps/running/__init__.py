"""The parts of batches that run on Ray.

coordinator       the actors that run the schedulers
jobs              why each Ray job has such an actor
versions          keeps them and their workers at one version of raycons
dispatcher        which batches a coordinator schedules
prints            shows the output of another job's workers
scheduler         hands out the units of one batch
contract          what it asks of an executor, and how workers can end
rows              sums their rows, and runs the last step, if the batch has an output
executor          starts and ends the workers of its runs
tasks             the Ray tasks and actors that are these workers
instances         the actors for a class, or for `concurrency`
pending_workers   workers that Ray has not started yet
demand            shows the autoscaler that there is work for more workers
timelines         records how many units have ended, over time
nodes             whether a worker has died with its node, and which nodes to avoid
remote_code       what the options of `ray.remote` mean for a batch
ray_options       the options of the tasks and actors
variables         passes the values of `env` to them
worker            reads inputs, calls the function, and stores results
lanes             makes the calls, one by one or side by side
row_runs          lets the function overlap the units of many rows instead
monitor           stores results and statuses, whatever the calls do
watchdog          ends the process in which a call is stuck beyond `at_most`
hooks             has a worker follow the waits and the permits of its units
cpus              frees the CPU of a task while a unit waits for raycons
cpu_loans         lends that of an actor to other batches
permits           recalls the permits that workers have in stock, before they are killed
checkpoints       `current_unit()`
row_unit          the same for a unit of many rows, with a fence
"""
