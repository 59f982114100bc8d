"""The results of a suite, a sweep or an experiment, as one web page and a summary in Markdown.

`loading`, `archive` and `writing` use files; the rest is pure: records in, text out.
"""

from raycons.lab.report.writing import Report, write

__all__ = ["Report", "write"]
