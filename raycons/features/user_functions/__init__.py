"""Calls the user's function for `map`, `queue.work` and `once`. It depends on no scheduler.

An unsupported kind of function is rejected before any work is assigned to it.

    kinds       accepts or rejects each kind of callable, and instantiates classes
    results     runs the coroutine or generator that a call has returned
    lists       calls with `batch_size`, and splits a list after an error
    failures    classifies an error, also inside an exception group
    symptoms    decides whether an error points to the input, the worker or an outage
    loops       an event loop that the calls share
    deadlines   `at_most`: the clock of a call, where it hangs, and cancelling a coroutine
    children    kills the processes that an overdue call has started
    starts      tracks which call has started a process, also through a thread
    script      lets `multiprocessing` in a worker use the script's functions
    caller      makes calls in a long-lived process, such as that of `queue.work`
"""
