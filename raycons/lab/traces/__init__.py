"""Traces of simulated clusters.

simulated   `raycons.trace.simulate`: runs a script of faults
"""
