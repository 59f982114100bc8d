"""Runs ordinary programs on two versions of raycons, and compares their results and their work.

    __main__      the command: checks out the versions, and starts a process for each
    comparison    which differences are regressions
    accepted.toml corrected results and accepted work, each with its reason
    simulated     programs in virtual time: experiments, and checks of the example protocols
    on_ray        programs on real clusters: keys, watches, queues and jobs
    programs      runs them all with one version

The programs use only the public API of the last release. A result must not depend on timing or on
seeds, because any change of the code can shift a simulation's random choices.
"""
