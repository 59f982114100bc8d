"""Durable actors: Ray actors whose state outlives their processes."""
