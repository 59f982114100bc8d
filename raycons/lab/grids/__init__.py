"""Measures every combination of some parameters, with the suite's runner and folder.

axes       the parameters of a grid, and their valid values
planning   turns a grid into a plan of the suite's cases
files      reads a grid from TOML
simulated  measures its cases in virtual time
running    `sweep`
results    `Results`
"""
