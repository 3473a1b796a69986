"""Topics as Apache Iceberg tables: Parquet files and metadata in a bucket or a directory.

Begin with `table_writer.py`: reads a topic as a `read_committed` consumer, has its records converted (`converter.py`),
and commits rows and offsets together (`lake_table.py`). `table_metadata.py` decides what a commit contains.
"""
