"""The formats that a report is written in.

page               the HTML page
style              its style sheet
summary            the Markdown summary
rows               a flat table, for CSV and pandas
ranking_rows       the same for the ranking
archive            embeds the raw data in the page
"""
