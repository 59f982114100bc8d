"""Programs that each answer one question, most of them for a table in the manual."""
