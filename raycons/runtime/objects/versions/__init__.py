"""Moves an object to a new version of its class.

examination  tells the program what a member has, and what it lacks
upgrades     moves the object to the new code
rebinding    finds what the old names mean there
dormancy     an object whose code needs another Python, or another package
"""
