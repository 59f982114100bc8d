"""Measures how soon changes reach their watchers."""
