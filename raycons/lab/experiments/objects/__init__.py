"""Experiments with a user's class: `Experiment(state_machine=..., calls=...)`.

workload       the clients, which install the class and call its methods
reports        what each member has applied, and the digests of its copy
order          the order of the calls, and whether it respects real time
specification  plain instances, which repeat the calls in that order
waiting        finds a call that stays blocked although its condition holds
check          the verdict
"""
