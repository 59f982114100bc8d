"""Nemesis."""
