"""The parts of batches that run on Ray.

coordinator       the actor that runs a scheduler for each batch
scheduler         hands out the units of one batch
tasks             runs them in Ray tasks or actors
instances         the actors that keep an instance of a class
pending_workers   workers that Ray has not started yet
remote_code       what the options of `ray.remote` mean for a batch
ray_options       the options of the tasks and actors
worker            reads inputs, calls the function, and stores results
coroutines        the event loop of a worker
"""
