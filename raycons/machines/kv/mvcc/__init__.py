"""Mvcc."""
