"""The sections of a report.

sections           a section for each family of cases
overview           the comparison of protocols
trends             each measure against each numeric axis
latencies          latency by location, its distribution, and where the median and the p99 go
capacity           latency against throughput
failovers          the outage after a fault, and both sides of a partition
peers              ratios to other systems
conditions         where members and clients ran, and what distorted the results
text               the text about the whole run
"""
