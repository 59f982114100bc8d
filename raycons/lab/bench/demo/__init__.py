"""The demonstration: load, faults, a full restart, and a proof that no data was lost."""
