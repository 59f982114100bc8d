"""The version of raycons."""

__version__ = "0.9.0"
