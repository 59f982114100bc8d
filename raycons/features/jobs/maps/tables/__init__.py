"""Inputs together with their results: as pairs, as a DataFrame, and as a file.

methods       `to_pandas`, `export` and `write_parquet`
items         the pairs of `batch.items()`
input_cache   the stored inputs, for that loop
rows          reads the units that have ended
building      makes a table of these, and the first rows for a notebook
values        the fields of a value, and its form in a file
columns       the names of the columns
frames        a DataFrame; only this needs pandas
shapes        which types a column has
spool         keeps the rows on disk until all columns are known
parquet       writes Parquet; only this needs pyarrow
text          writes JSON Lines and CSV
destinations  a file in a folder or a bucket, which appears whole or not at all
"""
