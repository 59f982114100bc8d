"""Benchmarks of single components, without Ray."""
