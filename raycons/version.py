"""The version of raycons."""

__version__ = "0.8.0"
