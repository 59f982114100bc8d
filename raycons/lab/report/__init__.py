"""The results of a suite, a sweep or an experiment, as one web page and a summary in Markdown.

Only these use files. The rest is pure: records in, text out.

writing            the entry point, which writes both files
loading            reads the records of a run, even if some are damaged
archive            embeds the raw data in the page

The analysis:

labeling           names the cases for a reader
violations         finds the protocols that broke a safety property
lower_bounds       finds the latencies that are only lower bounds
searches           makes searches for the highest rate comparable
paired             decides whether two cases differ, round by round
differences        finds what differs along each axis
earlier            pairs the cases with those of an earlier run
noise              decides whether a change exceeds the noise
regressions        finds the results that changed since that run
verdicts           these changes as records, and those that should fail a build

The content of a report:

highlights         the first screen
headlines          its single values and claims
operating_points   the latency at a light load, and the highest rate
shared_setup       the settings that all cases share
conditions         where members and clients ran, and what distorted the results
overview           the comparison of protocols
pivot              tables with one axis across, for large grids
trends             each measure against each numeric axis
capacity           latency against throughput
failovers          the outage after a fault
partition          both sides of a partition
peers              ratios to other systems
sections           a section for each family of cases
text               the text about the whole run

The output:

parts              tables and pictures, before they become HTML or Markdown
curves             groups results into lines and plots
formatting         readable names and units
page               the HTML page
style              its style sheet
summary            the Markdown summary
rows               a flat table, for CSV and pandas
figure             `Figure`, a single plot for a notebook or a file
standalone         such a plot as a self-contained SVG
"""

from raycons.lab.report.writing import Report, write

__all__ = ["Report", "write"]
