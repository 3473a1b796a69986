"""Topics as Apache Iceberg tables: Parquet files and metadata in a bucket or a directory.

`writer` consumes a topic, `converter` turns its records into Parquet files in a separate process, and `iceberg` commits
the files. Start with `writer/table_writer.py`.
"""
