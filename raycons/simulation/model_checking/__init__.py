"""Model_checking."""
