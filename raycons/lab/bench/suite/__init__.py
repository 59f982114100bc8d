"""The suite: measures many cases in alternating rounds, and saves the results for a report.

plan           the cases and rounds of a run
profiles       the plans of `--profile quick` and `full`
setups         starts and describes the cluster of a case
runner         runs the rounds, and saves the result of each
dispatch       selects the function that measures a case
records        the files in the results folder
resuming       decides which saved rounds a run reuses
upgrading      lets a sweep of an earlier version resume
failures       explains why a case failed
progress       the progress bar
summary        summarizes the results for the terminal

Each of these defines and measures one family of cases:

loads/         throughput and latency
elections/     failovers
blocking/      blocking calls from many processes
watches        the latency of watches
maps           parallel maps
growth         costs that grow with the data
peers/         other systems, for comparison

They share these:

latencies      computes the latency statistics of a round
statistics     combines the rounds into one value per statistic
leaders        moves the leader to a chosen member
environment    describes the host and the software
survey         measures the nodes' hardware, and the round trips between them
nodes          records where members and clients run, and what limits them
probes         reads the CPU time of a process and its host

For Ray jobs:

jobs           submits a suite, and downloads its results
bare_hosts     runs a job on hosts that have only Ray
preinstalled   checks whether the nodes already have this version of raycons
"""
