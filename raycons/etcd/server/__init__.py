"""Serves gRPC and JSON on one port; it knows calls and messages, and nothing of the store."""
