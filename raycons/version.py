"""The version of raycons."""

__version__ = "0.5.0"
