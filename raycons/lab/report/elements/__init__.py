"""The tables, plots and labels that a report is made of.

parts              tables and pictures, before they become HTML or Markdown
curves             groups results into lines and plots
formatting         readable names and units
standalone         such a plot as a self-contained SVG
"""
