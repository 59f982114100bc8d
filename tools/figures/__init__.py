"""`make figures`: measures the manual's figures, and writes its tables.

benches       runs the commands, each once for a state of the code
tables        the list of all tables, which these two make:
comparisons   those that compare systems and protocols
features      those of single features
cells         how a figure is written
pages         writes the tables between their marks
readme        copies some of their figures into the README
"""
