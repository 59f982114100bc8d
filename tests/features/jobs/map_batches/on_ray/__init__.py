"""Tests of `map_batches` on Ray."""
