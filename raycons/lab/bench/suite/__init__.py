"""The suite: many measurements in turns, with results in a directory, for a report."""
