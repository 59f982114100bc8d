"""The version of raycons."""

__version__ = "0.2.0"
