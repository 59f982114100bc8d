"""The rows of Parquet, JSON Lines and CSV files, in shards that workers read independently.

    inputs = list_tables("s3://in/*.parquet")
    plan = plan_reading(inputs)                  # once for a job, which stores it
    for shard in plan.cut(inputs[0]):            # opens no file
        for piece in read_shard(shard, plan):    # `Rows`, or a `BadRow`
            ...

formats    the format and the compression of a file; which files are tables
lakehouses refuses the folders of Delta Lake and Iceberg tables, unless they are append-only
options    the argument `read_options`
shards     the reading plan, a file's shards, and the rows that a reader yields
reading    makes the plan, and reads a shard of any format
resampling updates the plan's types when text files change
parquet    reads a range of rows from a Parquet file
columns    which columns are read, and the types of those in text files
text       decompresses and decodes a file, and cuts it into lines
records    reads a range of records from a text file, and finds the bad ones
dialects   the syntax of CSV: delimiters, quotes and escapes
headers    finds the delimiter and the header of CSV
csv        parses CSV
jsonl      parses JSON Lines
json_arrays  turns a JSON array into lines
json_values  columns with mixed types, or objects with arbitrary keys
"""
