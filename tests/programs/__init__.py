"""Programs of users. Stored pickles of the releases name their modules, so they stay here."""
