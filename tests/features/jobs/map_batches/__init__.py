"""Tests of `map_batches`."""
