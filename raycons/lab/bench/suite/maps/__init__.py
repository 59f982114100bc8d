"""Measures parallel maps beside plain Ray tasks."""
