"""Planted bugs ("mutants"), each of which the simulator must find.

    patch       changes the shipped code, and restores it
    registry    all mutants by name
    scenarios   what some mutants need to have an effect; also lock_ and register_scenarios
    elections, replication, ...    the mutants themselves, one file for each duty
    synod       mistakes in single-decree Paxos, which the explorer finds
    detection   measures how many seeds it takes to find each
    page        writes the results into a Markdown file, for `raycons mutants --update`

The product has no switches for bugs: a planted mutant changes the shipped code in this process
only.
"""

from raycons.lab.simulation.mutants.registry import Mutant, all_mutants, choose, find

__all__ = ["Mutant", "all_mutants", "choose", "find"]
