"""The laboratory: code that tests and measures raycons, and never runs in production.

Only the command line imports from here.

simulation   the protocols in virtual time, with faults, checks and planted bugs
traces       pictures of simulated runs
chaos        faults on real clusters, and checks of what the clients saw
bench        measurements of real clusters, and the demo
report       pages and figures from the records of the benches
"""
