"""Other systems that store data for many clients, measured for comparison: one file for each."""
