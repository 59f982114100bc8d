"""Limiters."""
