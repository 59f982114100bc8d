"""Calls the user's function, for `map`, `queue.work` and `once`. It knows no scheduler.

A function runs as Python would run it, or is refused before any work is taken for it.

    kinds       what is called, what is refused, and the instance of a class
    results     runs the coroutine or generator that a call has returned
    lists       the results of a call with a list, and the smaller lists after an error
    failures    what an error means, also in an exception group
    symptoms    whether it points to the input, the worker or an outage
    masking     removes the values of `env=` from errors
    loops       an event loop that the calls share
    deadlines   `at_most`: the clock of a call, and the cancellation of a coroutine
    stacks      where an overdue call hangs
    children    the processes that a call has started
    starts      learns which call has started a process, also through a thread
    script      the functions of the script, for `multiprocessing` in a worker
    caller      makes calls in a process that must outlive them
"""
