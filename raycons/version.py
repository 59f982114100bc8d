"""The version of raycons."""

__version__ = "0.3.0"
