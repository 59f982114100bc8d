"""The version of raycons."""

__version__ = "0.7.0"
