"""Benchmarks for contributors; see the README in this folder."""
