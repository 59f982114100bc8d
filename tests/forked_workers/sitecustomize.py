"""Starts the workers of Ray by forking a process that has already imported Ray.

Every member, supervisor and durable actor is a new worker, and most of a worker's start is `import
ray`. So `tests/conftest.py` puts this folder on the PYTHONPATH, where Python runs this module
before each program. It makes garbage collections rarer, leaves out the services of Ray that a test
doesn't use (`ray_services`), and changes how workers start:

    one with `env_vars`           gets them without an `import ray` (`worker_setup`)
    the first worker of a node    imports Ray, and stays as a template (`worker_template`)
    each later one                sends its arguments to the template, and exits
    the template                  forks; the child returns from here, and runs as that worker

The child is a process of its own, which registers its own pid with the node. A template serves only
workers with the same interpreter, directory and environment, except for the variables that name a
job. Its children differ from usual workers in their parent, and in sharing one seed of string
hashes. `pytest --fresh-workers` does without all this.
"""

import gc
import sys

if __name__ == "sitecustomize":
    gc.set_threshold(20_000)  # by default, collections take a tenth of `import ray`
    sys.meta_path.insert(0, __import__("ray_services").NodeLoader)
if __name__ == "sitecustomize" and sys.argv[0].endswith("/workers/setup_worker.py"):
    __import__("worker_setup").set_variables()
elif __name__ == "sitecustomize" and sys.argv[0].endswith("/workers/default_worker.py"):
    __import__("worker_template").start_worker()
