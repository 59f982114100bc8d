"""Failures of other systems, as scripts for simulated members."""
