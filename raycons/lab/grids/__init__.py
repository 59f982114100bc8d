"""Measures every combination of some parameters, with the suite's runner and folder.

axes         the parameters of a grid, and their valid values
settings     the axes that are class attributes of a user's protocol
cases        turns one combination into a case of the suite
planning     turns a grid into a plan of such cases
files        reads a grid from TOML
classes      imports the classes that such a file names
experiments  the cases that run as experiments: simulated ones, and those of a `Node`
measuring    measures a load or a failover in an experiment
nodes        the same for a user's `Node`
probe        the extra client that times a `Node`'s failover, and audits its reads
breakdowns   explains each protocol's median and p99 in a further run
workers      spreads simulated rounds over cores, or over a Ray cluster
running      `sweep`
results      `Results`
"""
