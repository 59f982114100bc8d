"""`make figures`: measures the manual's figures, and writes its tables.

benches    runs the commands, each once for a state of the code
tables     the commands and rows of each table
pages      writes the tables between their marks
"""
