"""What the records show: violations, differences between cases, and changes between runs.

labeling           names the cases for a reader
violations         finds the protocols that broke a safety property
lower_bounds       finds the latencies that are only lower bounds
locations          the latency at one location, and weighted over all
ranking            orders the setups of each workload
searches           makes searches for the highest rate comparable
paired             decides whether two cases differ, round by round
differences        finds what differs along each axis
noise              decides whether a change exceeds the noise
regressions        finds the results that changed since that run
"""
