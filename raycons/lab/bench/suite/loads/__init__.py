"""Measures the throughput and latency of clusters with many clients."""
