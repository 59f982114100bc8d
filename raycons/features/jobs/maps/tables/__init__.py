"""Inputs together with their results: as pairs, as a DataFrame, and as a file.

methods       the base of the handles, and the checks of `to_pandas`, `export` and `write_parquet`
items         the pairs of `batch.items()`
rows          reads the finished units
building      builds a DataFrame or a file from them, or the first rows for a notebook
values        splits a value into fields that a file can hold
columns       the names of the columns
shapes        infers the type of each column
spool         keeps the rows on disk until all columns are known
parquet       writes Parquet; only this needs pyarrow
destinations  writes a file atomically, in a folder or a bucket; JSON Lines and CSV
"""
