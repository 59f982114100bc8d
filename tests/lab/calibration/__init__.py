"""Calibrates the benchmarks: measures systems whose behavior is known, and compares the results.

virtual_time   an event loop that skips all waiting
servers        model servers with a known capacity, latency distribution, stalls and failures
"""
