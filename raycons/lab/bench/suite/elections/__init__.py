"""Measures elections of real clusters after faults, and a failover as clients see it."""
